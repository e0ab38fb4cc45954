"""Keeps a project's working folder on a peer between runs, so that the next run copies only what has changed.

Theory
------
=======  ====================================  ===========================================================
state    event                                 next
=======  ====================================  ===========================================================
in use   its channel closes                    *sealing*: it has a new name, and its workers are killed
in use   it fails, or the peer leaves          removed
sealing  a process still reaches it            removed
sealing  every path is proven or removed       *cached*: a record in the peer's memory lists the paths
cached   a bound is reached (`shelf`)          removed
cached   a share with the same key opens       *offered*: it is renamed, and checked against its record
offered  the first generation is applied       in use
=======  ====================================  ===========================================================

*Safety: a call sees what a new folder would hold.* Three steps carry that from the last run to this one.

1. *The record is true when it is made* (`folder_reuse`). A file is listed with digest and stamp: inode and
   ctime, which no program can set. It is read for that digest, unless an earlier record has proven this stamp
   and no writer has closed it since. No process reaches the folder meanwhile, and sealing outlasts the
   clock's tick. So every later change moves the stamp, also one that restores size and mtime.
2. *The folder equals the record when it is offered.* A walk removes each path that is not listed, or whose
   stamp has moved. The `Stock` describes only what is left.
3. *The client confirms it, or it goes* (`p2p.messages.stock`). The first generation replaces or removes each
   cached path that the client has not confirmed, and no call begins before that generation.

=====================================  ===================================================================
danger                                 why no call sees it
=====================================  ===================================================================
a crash, a restart, a power cut        The record dies with the peer, whose next start removes the folder.
a process of the last run that writes  It prevents keeping. The paths that it knows lead nowhere.
a change that was not copied back      Step 1 removes it. One that was lost on its way fails step 3.
two runs of one project at once        Taking a folder removes it from the shelf, so it has one user.
another user, token or `exclude`       Step 3 trusts no key. Digests are this peer's own reading.
another list of shared paths           It has another key, since `Places` lays the folder out by it.
bytecode, workers' copies, strays      They have no version, so step 1 removes them.
hidden files                           Only those in this run's manifest pass step 3.
links                                  They may name the old folder, so they are made anew.
owners, attributes, special modes      No entry has them, so step 1 removes a path that has got any.
access times                           Step 1 resets them, so readings show as in a new folder.
a cleaner that is at work              The cached folder has its own `Canary`.
=====================================  ===================================================================

It is assumed that the disk returns what was written, as it is within a run, and that no process of another
user has entered the folder other than by a mount.
"""

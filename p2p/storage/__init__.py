"""A peer's data directory: outputs, votes and the state of the disk.

This page draws the layouts of the data that a peer stores for the ring. Each must open in every later
release, so prefer one of these to a new one. `docs/formats.md` lists their versions. The names on the right
are the modules that explain them.

The directory
-------------
::

    node.json                       the peer's id, incarnation and session       directory
    segments/JOB/*.seg              a job's spec, runs, parts and final record   store
    segments/FILE/*.seg             the blocks of a ring file, blob or pack      p2p.blocks
    segments/FILE.linked/           blocks that are links to a job's parts       linked_blocks
    acceptor/*.vote                 one register's vote, such as a job's record  votes
    acceptor/*.pages                the pages of a large vote                    vote_pages
    names/*.name                    one name's entry                             p2p.files.name_files
    names/group-N.name              the entries of many packed files             p2p.files.name_groups
    history/                        the traces of ended jobs                     p2p.traces
    jobs/                           working files, removed at each start         job_files
    packages/, environments/, …     caches                                       job_files

A segment
---------
The head has a fixed size. The header lists *entries*: ranges of the body, by attempt and partition::

    version 2    | head | header | body          |    received or copied                  segments
    version 3    | head | body          | header |    a task's output file, taken over

    the body of runs     | run 0 | run 1 | hole | run 3 |    a spent run leaves a hole    freed_runs
    of a part or spec    | all of it                    |
    of a block           | before | block       | after |    in any order                 p2p.blocks
    of a pack            | file 1 | file 2 | file 3 | … |    one entry for each file      p2p.packs

A header is of one of three kinds. The plain one has a digest of the whole body. The second also allows
several runs for one partition. The third has a digest for each entry, so it stays valid beside holes.

A file's bytes
--------------
::

    a file of `put`          name → id → blocks, each a segment                           p2p.blocks
    a part of an output      name → id → blocks, which may be links into the part         linked_blocks
    a small file of `put`    name → id → an entry of a *pack*, or a *loose* block         p2p.packs
    a large sent input       content → id of a *blob* → blocks                            p2p.blobs
    a small sent input       an *extent* (offset, length) of a *bale*, which is a blob    p2p.blobs

Peers know the files in a pack, and can drop or repair each. To them a bale is one file like any other.
A file's id says whether its blocks are placed one by one, or in runs on the same peers (`p2p.blocks.Layout`).
"""

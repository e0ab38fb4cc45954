"""Runs the standard process pools of an unedited script on a ring.

Theory
------
The standard classes keep their identity; only their public methods are wrapped. So `isinstance`, subclasses
and names that were imported earlier stay right, and a class that travels by name is the standard one there.

Each pool is first made as the standard one. Its first call then decides where its calls run:

=========  ========================================================  =======================================
a pool is  when                                                      then it is
=========  ========================================================  =======================================
new        another process made it, or it is a pool of threads       standard
new        its class replaces private methods                        standard, and a line says so
undecided  a worker on the ring has loaded its first call's program  on the ring
undecided  it only lacks paths, and the user shares them             undecided, with a new session
undecided  that fails, or a difference shows (`first_call`)          standard, and a line says why
=========  ========================================================  =======================================

None of the script's calls has run before that decision, so none runs twice because of it. A pool on the ring
can still fall back to this machine later (`fallback_rule`).

Other folders take part in these topics:

- Unshared paths: `script_folders` notes the folders that the script has listed or made. `choosing` offers to
  share them, by `mapreduce.system.yes_or_no`, and `mapreduce.system.sharing.kept_answers` stores the answer.
- Falling back: `fallback` acts on the decision. `mapreduce.extensions.calls.direct.departure` hands the calls
  over, and `p2p.extensions.shares.client.ring_share` takes back their changes.
- Workers that are told apart: `choosing` recognises such a script, and
  `mapreduce.extensions.calls.direct.site_room` limits its workers. `mapreduce.tasks.child.main`
  restarts a worker with the script's hash seed.
"""

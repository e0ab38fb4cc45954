"""The files of a launched script that has no result yet: saving, restoring and fetching them.

`saver` also frees the slots that an earlier life's pools hold.

- Checkpoints: `saver` copies the files while the script runs, and `snapshots` keeps them as ring files.
- A detached script: `detached` runs it, `changes` records what it has changed, and `copying_back` applies
  that to this machine. `departure` knows what has changed here meanwhile.
"""

"""The client of a shared folder: it sends its changes to the peers, and copies back what they write.

Begin with `ring_share`. The peer's side is `p2p.extensions.shares.peer`.

- Which version of a file wins: `ledger`. `storing` applies its verdicts.
- Many calls that append to one file: `storing`. For locks, see `p2p.extensions.shares.peer.work`.
- Moved files: `moves`. The hidden files that follow a folder: `harvests`; those that a ring has written:
  `adoptions`.
- Taking changes back: `rollback` for a lost call, `ring_share` for a pool that falls back to this machine.
- What was deleted or replaced: `p2p.client.trash`. Disks that come or go: `p2p.client.user_files.disks`.
- Later pools of a process: `lasting_share`. Later runs: `ring_share`. Files that travel on demand:
  `readonly`.
"""

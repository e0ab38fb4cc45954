"""A peer's side of read-only paths: each shared folder that has some gets a FUSE server.

::

    worker ──► kernel ──► server ─────────────► peer's loop ──► client: names, listings, blocks
                          `file_system`  pipe   `mounts`    └─► other peers: blocks (`relay`)
                          `names`, `blocks`
                          `cache` on disk

`p2p.messages.readonly` argues that answers are current, and `p2p.extensions.shares.peer.readonly.mounts` that
no result relies on a failed read. `attaching` mounts the server without root.
"""

"""The client's side of read-only paths. `p2p.messages.readonly` has the protocol, and argues its safety.

`mapreduce.system.sharing.readonly_paths` reads the option. `server` answers the peers from `source`, and
knows which answers are stale. `readers` also serves the peers that cannot mount. The peer's side is
`p2p.extensions.shares.peer.readonly`.
"""

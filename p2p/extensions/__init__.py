"""The peers, clients and commands of what jobs and datasets do not need, one folder each.

They import the core. The core reaches them only through `p2p.peer.extensions`, `p2p.cli.extensions` and
`p2p.client.ring_engine`.
"""

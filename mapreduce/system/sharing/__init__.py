"""Shared paths: which files a session shares, how they change, and how user code finds them on a peer.

`paths` and `readonly_paths` read the options, and `outside` says which paths beyond the project they may
name. `p2p.extensions.shares.client` and `p2p.extensions.shares.peer` move the files.
"""

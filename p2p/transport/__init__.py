"""Frames between processes: sockets, keys, addresses.

Begin with `interface`. Connections can also go through SSH:

- Which route is taken: `route_finder` for a client of `up`, `token_routes` for one with a token, and
  `peer_routes` for a peer.
- Logins, also through jump hosts: `forwarder` keeps them up, and holds their ssh processes.
- Passwords and banners: `person` decides whether ssh may ask, and `slow_logins` shows what it prints.
"""

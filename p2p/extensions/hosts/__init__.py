"""Starting and stopping peers on other machines over SSH: `ringreduce up` and `ringreduce down`.

Begin with `ring`. It works through a `login` to each host, at whose other end `agent` runs.

- Testing a host before its peer starts: `proof`. After a failed start: "undoing" in `ring`.
- A peer that starts with its host: `booting`.
- A ring with only SSH open: `ssh_access`. Its peers then connect by `p2p.transport.peer_routes`.
- A ring from a second computer: `found_rings` finds it on a host, and `taking_up` fetches its keys and hosts.
"""

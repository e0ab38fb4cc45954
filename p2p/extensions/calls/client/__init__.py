"""The client's side of direct calls on a ring; begin with `ring_sites`.

`links` decides when a peer is given up, and `supplies` when the program is sent again. `call_log` brings the
calls into `status` and the other views.
"""

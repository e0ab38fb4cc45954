"""Pools and executors on a ring: a `client` sends calls straight to each `peer`."""

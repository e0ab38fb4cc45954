"""The option `share` on a ring: the `client` sends its files to a working folder on each `peer`."""

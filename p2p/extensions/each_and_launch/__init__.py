"""Shell commands and whole scripts on a ring: the commands in `cli`, and their files in `client`."""

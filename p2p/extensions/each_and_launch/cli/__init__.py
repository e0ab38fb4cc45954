"""The commands `each` and `launch`, and `python --detach`."""

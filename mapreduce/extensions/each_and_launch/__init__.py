"""Whole programs as tasks: a shell command for each file, and a script that runs on the ring."""

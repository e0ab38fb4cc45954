"""Runs or explains the jobs of an action. `groundwork` gathers what a plan needs, and `reruns` runs it."""

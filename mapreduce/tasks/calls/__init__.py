"""Makes the calls of a task: repeats those that fail, and overlaps those that wait."""

"""What runs inside a child process. Begin with `mapreduce.tasks.attempts.attempt`."""

"""The command `streaming`; `mapreduce.extensions.streaming` runs its jobs."""

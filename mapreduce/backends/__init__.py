"""Runs a job's tasks on Dask or Ray: `ringreduce run --on`.  Start with `mapreduce.backends.executor`."""

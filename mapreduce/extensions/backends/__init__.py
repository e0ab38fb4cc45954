"""Runs tasks on Dask, Ray or Spark: `ringreduce run --on`.

Start with `mapreduce.extensions.backends.cluster_executor`.
"""

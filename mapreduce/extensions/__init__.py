"""What jobs and datasets do not need: pools, `each` and `launch`, jobs of other systems, other engines.

They import the core. The core reaches them only through the public names and `mapreduce.engines.engine`.
"""

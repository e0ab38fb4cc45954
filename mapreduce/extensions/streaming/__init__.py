"""Run Hadoop Streaming jobs: any program as mapper or reducer, with the options of Hadoop's command.

`hadoop_options` parses the command line and `job_building` turns it into an ordinary `mapreduce.job.Job`.
That job's mapper gets a whole split and its reducer a whole partition (`tasks`). Each starts one process
(`piped_process`) in its own directory (`directories`) and exchanges lines with it. `sort_keys` and
`key_fields` define how lines are sorted and partitioned.
"""

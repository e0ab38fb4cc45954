"""The command `mrjob`; `mapreduce.extensions.mrjobs` runs its jobs."""

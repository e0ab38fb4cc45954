"""Calls that go straight to workers, without a job for each batch.

Begin with `mapreduce.extensions.calls.direct.owner`.
"""

"""Function calls on workers: `Executor`, and the backend for joblib.

Begin with `mapreduce.extensions.calls.choice`.

`unread` and `intake` report a failed call that the script has not read, or waits for in vain.
`call_mapper` also ends the workers of calls that run as jobs.
"""

"""The child processes that run user code, their orders and their reports."""

"""The child processes that run user code, for both the embedded engine and peers.

The parent sends a child *orders*, such as to run one attempt of a task, and gets *reports* back (`orders`).
`child_pool` is the parent's side, and `child` the child's.
"""

"""What the process that owns the children runs: the embedded engine, or a peer. Begin with `child_pool`."""

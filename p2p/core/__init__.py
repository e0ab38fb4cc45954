"""What the parts of a peer's engine have in common."""

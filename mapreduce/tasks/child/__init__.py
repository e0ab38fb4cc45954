"""What a child process runs around the user's code. Begin with `main`."""

"""The ways in: how users describe their work. Each becomes jobs for an engine."""

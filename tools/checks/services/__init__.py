"""Checks `fallback=` with the real clients of paid services, against mocks on loopback."""

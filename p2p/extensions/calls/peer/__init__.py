"""Calls that clients send straight to a peer: the channel, and the service that runs them."""

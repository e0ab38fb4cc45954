"""How a swarm behaves with more peers, more input and lost peers."""

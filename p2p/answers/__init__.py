"""Answers to clients' queries about jobs.

The peer that a client contacts need not know the job (`p2p.jobs.knowledge`). Then it asks other peers:
repeatedly while a client follows the job (`watches`), or once (`queries`).
"""

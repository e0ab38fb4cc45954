"""Answers to clients' queries about jobs.

The peer that a client contacts need not know the job. `knowledge` is what it knows locally. For the rest it
asks other peers: repeatedly while a client follows the job (`watches`), or once (`job_list`, `parts`).
"""

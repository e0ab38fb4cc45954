"""Sessions: where the jobs of datasets, calls and commands run, and what lasts from one job to the next.

A `session` runs its jobs on the engine that it was given, or on the `default_engine`, and rewords their
errors. `displaying` shows them as one entry of the history. `lasting_state` decides whether their workers can
be used again, and `job_ownership` ends them with their process.

On a ring, `p2p.client.receiving.owned_jobs` ends those jobs, and `p2p.answers.releases` frees their results.
"""

"""How a pool's worker takes the next program without losing what its initializer has set up.

Begin with `updating`. The client's side is `mapreduce.extensions.calls.programs`.
"""

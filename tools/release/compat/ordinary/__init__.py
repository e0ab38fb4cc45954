"""Runs ordinary programs beside the last release: `python -m tools.release.compat programs`.

A change can keep every answer and still harm a program: it may now fail, repeat paid calls, or use one core.
`measuring` runs one of `programs`, `judging` compares its figures, and `command` does both for all of them.
"""

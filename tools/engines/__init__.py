"""Checks `--on` against real local clusters: `python -m tools.engines dask ray spark`."""

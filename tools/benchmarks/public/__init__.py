"""Questions of public benchmarks, beside DuckDB and Polars: `python -m tools.benchmarks.public`.

`data` generates the inputs, `questions` lists what is asked, `jobs` and `datasets` are our answers, and
`rivals` has those of DuckDB and Polars.
"""

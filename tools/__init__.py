"""The simulator, the chaos script, benchmarks and other checks: `python -m tools` lists them.

They are not installed, and the product imports none of them.
"""

"""Shows what datasets cost.

python -m tools.workloads table [--peers 2]       nine workloads: tasks run, bytes read and shuffled
python -m tools.workloads wordcount               a Dataset beside the same Job
python -m tools.workloads duplicates PYTHON       near-duplicate removal beside datatrove, which PYTHON has

Inputs are generated from a seed in a temporary directory.
"""

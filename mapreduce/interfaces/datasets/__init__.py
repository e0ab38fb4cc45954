"""Datasets: lazy chains of maps, groups and joins that compile to the steps of a `Job`.

============  ==========================================================================================
`api`         `Dataset` and its verbs, which build a graph
`sources`     the graph's first nodes, and samples of their files
`logical`     its nodes
`columns`     what is known of their columns
`planning`    the way from a graph to a job: `compiling` makes steps, and `rules` rewrite them
`verdicts`    what they all know about the user's functions in a step
`slicing`     the rules that follow the slots
`running`     actions: they run the jobs that a plan needs, and then the plan
============  ==========================================================================================

The other files here run in tasks: a step's mapper is one of the `chains` of the user's `functions`.
"""

"""Datasets: lazy chains of maps, groups and joins that compile to the steps of a `Job`.

`dataset` is the public face, and builds a graph of `nodes`. `compiling` turns the graph into steps, whose
mappers are `chains` of the user's `functions`. `actions` and `writing` run the job in a session
(`mapreduce.interfaces.sessions`). `node_building` makes maps, groups and joins, and `verbs` sorts and the
like from those.

`sample_positions` chooses the parts of an input that a sample reads. `lost_order` warns of a sort that
a shuffle has undone.
"""

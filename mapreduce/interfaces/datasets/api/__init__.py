"""What users call: `Dataset`, whose methods check their arguments and add nodes to a graph.

`node_building` makes maps, groups and joins. `verbs` and `summaries` make sorts, aggregates and the like from
those. `lost_order` restores a sort that a shuffle has undone.
"""

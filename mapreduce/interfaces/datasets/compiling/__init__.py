"""Turns the graph of a dataset into the steps of a job.

Theory of operation
-------------------
Nodes are visited parents first. Each gives a `Flow`: an input, which is files or earlier steps, and the
functions that have yet to be applied to it. A map adds its function to the flow. Anything else *closes* it:
the functions become the mapper of a new step, and a flow without functions continues from that step.

A flow is also closed where two nodes read it, so that it is computed once, and where rows become tables or
tables rows. Files without functions are never copied: each reader reads them itself.

Where a step ends must not show. So each flow knows the `Form` of its input, and tells whatever reads it. Rows
carry the name of their file if a function asks for it. A shuffle's output is cut into `SPREAD_TASKS` where a
function follows, which may be slow.

A filter of tables keeps them. If a function of rows follows, the filter joins that function's step instead,
since the rows become Python values anyway.

A step that would only format, count or pick the fields of a shuffle's rows *follows* it instead: the reduce
tasks run it (`PlannedStep.then`). That needs one task for each part, so it is done only where an output has
these parts anyway, or where the client reads the rows. Only `rules` let a function of the user's follow.

Nothing is reordered or left out, so the steps follow from the graph alone.

`Compiler` visits the nodes. Its bases are `LastSteps`, which closes the last flows for an action,
`FlowClosing`, which extends and closes any flow, and `StepTable`, which holds the steps.
"""

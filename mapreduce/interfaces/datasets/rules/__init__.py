"""Rules that rewrite a dataset's nodes, or its job's steps. `planning.RULES` lists them in their order.

A rule on nodes returns replacements for some; it suits questions about columns. A rule on steps is a function
from a job and its `facts` to a job; it suits questions about tasks, bytes and what is stored. A rule changes
nothing else, and is right whichever others have applied. Its file says why it cannot show.

Every rule keeps rows, types, counters, exact sums, documented orders, explicit `partitions=`, and the calls
of the user's functions. A shuffle of a few MiB keeps its one part in key order. Only `small_sides` may repeat
calls, and only of functions that do nothing but compute.

A rule that `optimizes` may change the default number of parts of a larger shuffle, the order that follows
from it, and how a combiner's values are divided among tasks. It decides by the input's bytes and the user's
code, never by slots or time. `row_order` says where no order shows, `running.reruns` where it must stay, and
`plain_functions` which functions may lose their own tasks. `widths` has the rule for the tasks of large
stages. Rules ask about a step's functions only through `verdicts`.

Rules that change an order are off before `take`, `limit`, `distinct`, `repartition`, `keep`, `top` and
batches, unless an aggregate lies between. Rules that rely on dividing slow tasks are off on Dask, Ray and
Spark, and with `divisible=False`, `task_timeout_s` or `split_bytes`.

Each rule shows a plan before and after it. There `[…]` is a step, `|` is its shuffle, and `->` stands for
rows that one step stores for the next.
"""

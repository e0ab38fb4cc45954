"""Small bugs, made by rule or taken from patches, and which test notices each.

The command is ``python -m tools.simulation mutants``. `rules` finds the places in a module where a slip can
be made, `bugs` draws some of them by a seed. Each is written into a copy of the project (`trees`).
Bugs are drawn from given modules, the safety core (`core`), or the lines changed since a commit (`history`).

`rounds` tries all bugs, first on the tests that are nearest to them, in the end on the simulator; `trial`
tries one. Which tests enter a function `nearness` knows from a traced run of each test file (`reach`).
`resident` keeps tests ready.

The release check runs `strict`: it draws a `sample`, and tries each bug on `whole_files`, without a trace.
"""

"""The comparison and the growth curves of `python -m tools.bench compare` and `grow`.

=================  ====================================================================================
``questions``      what is asked: the questions, their inputs, and the job of ours that answers each
``sides``          who answers: one command line each, and whether its system stands before it begins
``compare``        rounds in turn, answers held against each other, what each run took
``checkouts``      bytecode and version of a checkout; another checkout as a side
``similarity``     the similarity join: input, job, and the answer without an engine
``environments``   the other engines' virtual environments
``engines/``       the questions in the forms that those engines' documentation teaches
``by_hand``        the join and PageRank, as a careful person writes them without any engine
``results``        medians, spread, JSON
``tables``         Markdown and text
``plots``          pictures
``growth/``        how the cost grows with input, tasks and peers, real or simulated; lost peers
``micro/``         the hot paths one by one, with pytest-benchmark
``RESULTS.md``     what was measured last, with ``plots/``
=================  ====================================================================================
"""

"""Locks, queues, values and a Manager's objects, which a script shares with its calls.

The objects stay in the script. `registry` pickles each one as a handle (`handles`), which sends its
`questions` over the calls' channel. `exchange` receives them, `ledger` decides whether each is applied or
answered from a record, and `agents` applies it. Begin with `ledger`.
"""

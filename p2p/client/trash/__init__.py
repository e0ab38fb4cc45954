"""Keeps what peers delete or replace on this machine, so that the user can bring it back.

Theory
------
A *run* is what one script, or one pool of a notebook, has displaced in one project. It has two *bins*.
`originals` holds each path as it was before the run first changed it. `later` holds further versions, and
what peers have made themselves, such as temporary files and checkpoints. A bin's journal names each *item* by
its absolute path.

===========  ==================================================================================
module       does
===========  ==================================================================================
`journal`    reads and writes runs, bins and items
`stores`     chooses the folder for an item's content, on any disk, away from the user's walks
`runs`       decides which versions are originals, and follows those that are moved
`pool_trash` is a pool's way to all of this, and chooses the bins that must go
`restoring`  brings originals back
`takeover`   moves in the trash that release 0.6 has left in a project
===========  ==================================================================================

*Safety.* A file gets its name in the trash, and its line in the journal, before it loses its own name. So it
has one of the two whenever the process dies. An original of the last seven days goes only with a warning.
"""

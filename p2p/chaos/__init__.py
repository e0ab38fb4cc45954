"""`ringreduce chaos`: runs a user's program calmly and under faults, and compares the answers.

==========  ===========================================================================================
`trial`     which runs are made, and the verdict
`programs`  the user's command, turned to our ring and away from the user's files; `project` copies them
`answers`   what a run has printed and written, and how two such answers differ; `programs` fetches some
`storm`     one run, with its faults; `plan` draws them from a seed
`turnstile` holds the work back, so that no fault comes too late; `hook` is its side in the peers
`repeats`   which results are discarded, so that work runs twice in every stage; which task raises
`ring`      the peers of one run; `storm` asks them whether they could survive the next loss
`scratch`   the directory and the processes of all runs, none of which outlives the command
==========  ===========================================================================================
"""

"""Whole peers in one process: the real `run_peer`, clients and children, on a virtual clock.

Theory
------
Everything that a peer's process asks of its operating system is replaced, and nothing else. The product's own
code runs from its entry points on: `p2p.process.runner.run_peer` for a peer, `p2p.client.swarm.Swarm` for a
client, `mapreduce.tasks.child.main` for user code. So a change to how a peer is put together is simulated the
moment it is made.

================  ======================================================================================
`kernel`          processes as greenlets, one virtual clock, pauses, kills
`interception`    clocks, randomness, sleep, failpoints: where the product's calls are redirected
`disks`           what a loss of power leaves of a directory; full, failing and slow disks
`devices`         disks that die, are unmounted or fail their reads under a running peer
`network`         the transport: delay, loss, order, partitions, late frames of former processes
`bandwidth`       the speed of each host's link, and the bytes on it
`children`        the processes that run user code; `threads`: the threads of peers
`machines`        a peer's life on its host: start, kill, power cut, shutdown
`clients`         what users do meanwhile, and what they were told
`misfortunes`     which faults a seed has, and when they strike
`promises`        what must hold during the run
`world`           the machines of a seed, and who watches them
`story`           the storm: many faults at once, on a fixed ring
`divided`         a storm during jobs whose tasks divide; `slow_jobs` has those jobs
`long`            stories of rings that grow, shrink and live for weeks
`seeds`           a seed from start to verdict
================  ======================================================================================

One seed decides everything. `greenlet` is used because a kill must end a process in the middle of a call, and
a synchronous client must be able to wait inside one.
"""

"""Long stories: rings that grow, shrink and live for weeks, with reads that are checked all the while.

`tools.simulation.peers.story` throws many faults at a fixed ring for some seconds. A story here has few
faults, in an order that chance would hardly find. The seed decides sizes, victims and timing.

================  ======================================================================================
`name_history`    what a read of a name may return, given all calls so far
`ring`            what an operator does: add, stop, lose and restore machines, let days pass
`users`           what users do, and the checks of what they are told
`names`           stories about names: peers that are behind, absences, outages, repeats, conflicts
`results`         stories about results and inputs on a ring that changes; backups
`pairs`           stories about a ring of two
`outputs`         stories about outputs on the ring
`outages`         a story about a user without a network
`loops`           a story about a dataset's loop over kept steps
`launches`        a story about a launched script that loses its peer
`links`           a story about the bytes that jobs move on slow links
`standstill`      a story about copies that must return while no task ends
`returns`         a story about a machine that pauses or is cut off during a slow job
`stored`          what lies on the disks and what arrives there, checked for `month`
`month`           a story about a ring with unlike disks that is kept for a month
`power`           a story about a job whose machines lose power, and return one by one
`marked_files`    files whose copies are found on the disks by their bytes, checked for `bad_disks`
`bad_disks`       stories about disks that die, fail their reads or damage data
`stories`         which seed has which story
================  ======================================================================================
"""

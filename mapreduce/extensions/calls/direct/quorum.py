"""Decides when a lost site's calls may run again, if only one side of a network partition may go on.

Theory
------
A site that has fallen silent may still run its calls behind a network partition. By default they run again at
once. With `--no-resubmit`, or on peers with `--when-alone wait`, they run again only where a job would go on:
while more than half of the sites answer. Otherwise they are *held*, also on one of two.

A lost site counts as *absent* until a new site takes its place, or until the others have a quorum without it.
So losses one after another do not add up. A cut silences its sites together, and a silent site has no slots
before it is lost. So a minority cannot reach a quorum by losing the others one at a time.
"""

from __future__ import annotations

from mapreduce.extensions.calls.direct.sites import SiteLost, SiteReady


class Quorum:
    """Counts the sites of one executor that answer, and those that should."""

    def __init__(self, *, resubmits: bool) -> None:
        self._resubmits = resubmits
        self._waits_when_alone = False
        self._slots: dict[int, int] = {}  # by site
        self._absent = 0

    def see(self, event: SiteReady | SiteLost) -> None:
        """Take a site's event."""
        if isinstance(event, SiteReady):
            if event.site not in self._slots:
                self._absent = max(0, self._absent - 1)
            self._slots[event.site] = event.slots
            self._waits_when_alone |= event.waits_when_alone
        elif self._slots.pop(event.site, None) is not None and event.may_run_on:
            self._absent += 1

    def review(self) -> str:
        """Say why the calls of lost sites are held. Otherwise forget the absent sites, and return ""."""
        if self._resubmits and not self._waits_when_alone:
            self._absent = 0
            return ""
        total = len(self._slots) + self._absent
        answering = sum(1 for slots in self._slots.values() if slots)
        needed = total // 2 + 1
        if answering >= needed:
            self._absent = 0
            return ""
        option = "--when-alone wait" if self._waits_when_alone else "--no-resubmit"
        return f"with {option}, the calls of lost peers wait until {needed} of {total} peers answer"

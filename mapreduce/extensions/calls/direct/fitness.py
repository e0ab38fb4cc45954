"""Which sites get the calls of one program, after some have refused it or have failed on its calls.

A call prefers the sites where it has not failed, and among those the ones that do not rest
(`mapreduce.engines.protocol.rests`). It waits for them even if they are busy.

A refusal stands until the site has run a call, and the site is asked again after each rest. Once all sites
refuse, only those with an old refusal are asked, once more. So calls fail on fresh refusals only, and they do
fail, however long each refusal takes.

Pure: the time is an argument.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from math import inf

from mapreduce.engines.protocol.rests import Rests
from mapreduce.extensions.calls.direct.sites import Refused
from mapreduce.extensions.calls.direct.waiting import Call

REFUSED_FOR_S = 3.0  # a site that can run the program may still be connecting
FRESH_FOR_S = 3.0


class Fitness:
    """Remembers which sites have refused one program, or have failed on its calls.

    Attributes:
        proven: the sites that have given an outcome.
        refusals: those that stand, by site.
    """

    def __init__(self) -> None:
        self.rests: Rests[int] = Rests()
        self.proven: set[int] = set()
        self.refusals: dict[int, Refused] = {}
        self._refused_at: dict[int, float] = {}
        self._all_refuse_since = inf

    def note_outcome(self, site: int) -> None:
        """A site has run a call to its end."""
        self.forget(site)
        self.proven.add(site)

    def note_failure(self, site: int, call: Call, why: str, now: float) -> None:
        """A call has failed in a way that may be the site's fault."""
        self._withdraw_refusal(site)
        if not call.failures:
            self.rests.strike(site, now)
        call.failures += ((site, why),)
        call.avoids |= {site}

    def note_refusal(self, site: int, refusal: Refused, now: float) -> None:
        """A site cannot run the program just now."""
        self.refusals[site] = refusal
        self._refused_at[site] = now
        self.rests.rest(site, now)

    def acquit_sites(self, call: Call) -> None:
        """A call has failed for good, so its failures say nothing about the sites."""
        for site, _ in call.failures:
            self.rests.clear(site)

    def forget(self, site: int) -> None:
        """Drop all that is known of a site."""
        self._withdraw_refusal(site)
        self.rests.clear(site)
        self.proven.discard(site)

    def untried(self, call: Call, sites: Iterable[int]) -> frozenset[int]:
        """Return the sites where a call that has failed may still succeed."""
        return frozenset(sites).difference(call.avoids, self.refusals)

    def candidates(self, call: Call, sites: Collection[int]) -> frozenset[int]:
        """Return the sites that may get a call now."""
        if call.avoids and (untried := self.untried(call, sites)):
            return self.rests.preferred(untried)
        return self.rests.preferred(frozenset(filter(self._may_ask, sites)))

    def review_refusals(self, sites: Collection[int], now: float) -> float:
        """Take all sites, while a call waits. Return when to give up, or infinity."""
        if not sites or any(site not in self.refusals for site in sites):
            self._all_refuse_since = inf
            return inf
        self._all_refuse_since = min(self._all_refuse_since, now)
        return inf if any(map(self._may_ask, sites)) else self._all_refuse_since + REFUSED_FOR_S

    def _may_ask(self, site: int) -> bool:
        if site not in self.refusals:
            return True
        if self._all_refuse_since == inf:
            return not self.rests.is_resting(site)
        return self._refused_at[site] < self._all_refuse_since - FRESH_FOR_S

    def _withdraw_refusal(self, site: int) -> None:
        self.refusals.pop(site, None)
        self._refused_at.pop(site, None)
        self._all_refuse_since = inf

"""An executor's workers on the peers: what they say between batches, and their orderly end.

==========  =============================================  ================================================
a site is   when                                           then it is
==========  =============================================  ================================================
unused      it gets a batch                                used
used        the executor has no more calls                 ending: it is sent `EndWorkers`
ending      it answers `WorkersEnded`                      done
any         it is lost, or no peer answers at the end      done; `ExitWorkPending` makes that a loss
==========  =============================================  ================================================

When all sites are done, the owner gets `WorkersEnded`. A peer limits the time of each worker's exit, so an
ending site that keeps answering is done at last.
"""

from __future__ import annotations

from typing import assert_never

from mapreduce.extensions.calls.direct.sites import Event, Notice, Output, SiteLost, WorkersEnded
from mapreduce.system.peer_names import named
from mapreduce.system.sharing.lazy_share import LazyShare
from p2p.extensions.calls.client.links import Links
from p2p.messages import calls as q


class RingWorkers:
    """Tracks which peers have workers of one executor, and has those exit.

    Args:
        events: It receives what the owner must know.
        lazy_share: It opens the executor's shared folder.

    Attributes:
        is_ending: Some site has yet to answer `EndWorkers`.
    """

    def __init__(self, links: Links, events: list[Event], lazy_share: LazyShare) -> None:
        self.is_ending = False
        self._links = links
        self._events = events
        self._lazy_share = lazy_share
        self._used: set[int] = set()
        self._with_exit_work: set[int] = set()

    @property
    def have_exit_work(self) -> bool:
        """Whether some worker has threads or finalizers to finish."""
        return bool(self._with_exit_work)

    def use(self, site: int) -> None:
        """Note that a site gets a batch."""
        if site in self._links:
            self._used.add(site)

    def end(self) -> None:
        """Have the workers exit. No batch may be left."""
        self.is_ending = True
        for site in sorted(self._used):
            self._links.send(site, q.EndWorkers())
        self._tell_if_ended()

    def receive(self, site: int, message: q.OfWorkers) -> None:
        """Take a peer's message."""
        match message:
            case q.WorkerPrinted():
                self._events.append(Output(1, message.data))
            case q.ExitFailed():
                self._events.append(Notice(f"warning: {message.text}"))
            case q.ExitWorkPending(is_pending=True):
                self._with_exit_work.add(site)
            case q.ExitWorkPending():
                self._with_exit_work.discard(site)
            case q.WorkersEnded():
                self._with_exit_work.discard(site)
                self._used.discard(site)
                self._tell_if_ended()
            case _:
                assert_never(message)

    def lose(self, *losses: SiteLost) -> None:
        """Expect nothing more of these sites."""
        for loss in losses:
            self._used.discard(loss.site)
            if loss.site in self._with_exit_work:
                self._with_exit_work.remove(loss.site)
                self._tell_of_lost_work(loss.why)
        self._tell_if_ended()

    def give_up(self) -> None:
        """Wait for no site any longer."""
        self.lose(*(SiteLost(site, "a peer no longer answers") for site in sorted(self._used)))

    def _tell_of_lost_work(self, why: str) -> None:
        text = (
            f"{why}, and its workers had not finished their threads and finalizers; what these had yet to "
            "write is lost, so write it in the call itself"
        )
        if self._lazy_share.share is None:
            self._events.append(Notice(named(f"warning: {text}")))
        else:
            self._lazy_share.failures.add(text)

    def _tell_if_ended(self) -> None:
        if self.is_ending and not self._used:
            self.is_ending = False
            self._events.append(WorkersEnded())

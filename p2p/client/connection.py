"""Asking peers questions: a small synchronous client.

It connects with the keys it has, tries the addresses in turn until one answers, and stays with that one.
When that one dies, the next question goes to another.  A peer that answers "no" ends the matter: another
would say the same.

*A host that is off* stays silent. If the first peer has said nothing for `PROBE_AFTER_S`, all are asked for
their members. An answer that does not show the first peer alive ends the wait for it. In a ring of `up` any
answer does, because the user has not chosen the first host. The question itself goes to one peer at a time,
since it may change something.

*If no peer answers*, a patient client waits for one (`p2p.client.contact`). All machines may have been
replaced, so meanwhile it resolves their names again, and reads the hosts of `up` again. An impatient client
waits only for the search for another route (`p2p.transport.route_finder`), and tries that once.

*A peer of another release* is the last resort, and gets no work (`p2p.messages.releases`).
"""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import cached_property, partial
from itertools import chain, count
from math import inf
from typing import TYPE_CHECKING, Any, Self, TypeVar, cast

from msgspec import Struct
from msgspec.structs import replace

from mapreduce.system.failpoints import around
from mapreduce.system.machine import raise_descriptor_limit
from mapreduce.system.warning_lines import warn
from membership.bounds import NodeId
from membership.view import Status
from p2p.client.contact import Addresses, Contact
from p2p.client.lines import HungUp, Line, Lines, is_channel, lines_to
from p2p.errors import NameNotResolved, NoPeerReached, RequestRefused, WireError, WrongVersion
from p2p.messages.client_protocol import Topic, client_wire_format
from p2p.messages.pages import PageMessage
from p2p.messages.questions import AskMembers, MembersAre, Refused
from p2p.messages.releases import (
    COMMON_VERSION,
    LATER_RELEASE,
    UPGRADE_CLIENT,
    UPGRADE_PEERS,
    in_version,
    is_work,
)
from p2p.messages.roles import Role
from p2p.messages.wire import Envelope, peek_version
from p2p.transfers.pace import FIRST_WINDOW_BYTES, Pace
from p2p.transfers.short_circuit import is_this_machine
from p2p.transport import saved_ring, tunnel
from p2p.transport.addresses import parse_address, resolve
from p2p.transport.gate import FrameGate
from p2p.transport.interface import NOBODY_THERE, Arrival, LinkEnded, LinkFailed
from p2p.transport.keys import KeySet
from p2p.transport.zmq_transport import ZmqTransport

if TYPE_CHECKING:
    from p2p.messages.ring import Happened
    from p2p.transport.paged_frames import PagedFrames


DEFAULT_TIMEOUT_S = 3.0  # for each address
WATCH_LEASE_S = 10.0
WATCH_RENEW_S = 3.0
RENEW_S = 1.0  # a long request is repeated this often
SILENCE_S = 3.0  # without a reply, before the next peer is tried
RETRY_S = 0.1
PATIENCE_S = 20.0  # without a reply from any peer, before the client gives up
PROBE_AFTER_S = 0.1
PROBE_LATER_S = 1.0  # for a peer that has answered before, and in a tunnel, where an address costs an ssh
UNLISTED_S = 0.15  # more, for a peer that the others do not list: it may have another address for them
TRIES_AFTER_OUTAGE = 2  # for a request that fails although some peer answers
FIRST_PROBE = 1 << 48  # probes have numbers of their own
PROBES_PER_NUMBER = 1 << 16  # so that those of a line's clients differ
MAX_COUNTED_PAGES = 1_000  # after so many, the answer may lack the counts of files
MAX_PEERS = 64
ANSWERS_PER_TURN = 256
LONGEST_WAIT_S = 0.25
NEAR_WINDOW_BYTES = 256 << 10  # to begin with, towards this machine
VIA_HINT = "if a firewall hides peers from this machine, use --via HOST"

AnswerT = TypeVar("AnswerT")


class Timeout(str):
    """The reason for leaving a peer that may only be busy, and so deserves another try."""


class OtherRelease(str):
    """The reason for leaving a peer of another release."""


_EARLIER = OtherRelease(f"it runs an earlier release than this client: {UPGRADE_PEERS}")
_LATER = OtherRelease(f"it runs a later release than this client: {UPGRADE_CLIENT}")
_BY_KIND = {WrongVersion.kind: _EARLIER, LATER_RELEASE: _LATER}


class Moved(Struct, frozen=True):
    """The client goes on with another peer, because `lost` is silent, cut off, or of another release."""

    lost: str
    to: str
    is_other_release: bool = False
    lacks_quorum: bool = False

    def __str__(self) -> str:
        if self.lacks_quorum:
            return f"peer {self.lost} is cut off from the majority; following from {self.to}"
        if self.is_other_release:
            return f"peer {self.lost} runs another release"
        if self.lost == self.to:
            return f"peer {self.to} answers again"
        return f"peer {self.lost} does not answer; following from {self.to}"


class Client:
    """Talks to one peer at a time.  Use it as a context manager.

    Args:
        keys: They may be only a part of the cluster's keys.
        addresses: The peers are tried in this order.
        timeout_s: Each peer gets this long to answer.

    Raises:
        BadAddress: one of the addresses is invalid.
        NameNotResolved: none of the names resolves.
    """

    topics: frozenset[Topic] = frozenset({"ring"})  # what it can ask about
    _paged_at = -inf  # when a long answer has last made progress
    _has_sent_work = False
    _foreign: tuple[str, OtherRelease] | None = None  # the last peer of another release that has refused us

    def __init__(
        self, keys: KeySet, addresses: Sequence[str], *, timeout_s: float = DEFAULT_TIMEOUT_S
    ) -> None:
        self.keys = keys
        self.contact = addresses.contact if isinstance(addresses, Addresses) else Contact()
        self._addresses, self._unresolved = _resolved(addresses, self.contact.resolved)
        self._addresses.sort(key=lambda one: (one in self.contact.silent, one not in self.contact.answered))
        self._is_heard = False  # since the first address became the first
        self._may_probe = True
        self._probe_at = self._leave_at = inf
        self._probed: dict[int, str] = {}
        self._responder = ""  # the first to answer the latest probes
        self._failed: dict[str, str] = {}  # in the present question, and why
        self._beside: dict[str, bool] = {}  # addresses of this machine, whose peers' files can be read
        self._paces: dict[tuple[str, bool], Pace] = {}
        self._silent: set[str] = set()  # peers that were silent or slow when data was last sent or asked for
        self._timeout_s = timeout_s
        self._cluster = keys.cluster
        # As the module `secrets` does it, which imports much more.
        self._name = NodeId(f"client-{os.urandom(6).hex()}")
        self._is_new_to_hosts = bool(saved_ring.in_use)  # of `up`; see `p2p.client.host_names`
        raise_descriptor_limit()
        tunnel.introduce(keys, self._addresses)
        self._route = partial(tunnel.route_of, keys.ring.public)
        self._route_changes = self._route().changes
        lender = self.contact.lines or lines_to(keys, ())
        self._lender: Lines | None = lender  # None once the line is not to be passed on
        line = lender.borrow(self.topics) or Line(around(ZmqTransport(keys, route=self._route)), self.topics)
        self._transport, self._carried, self._number = line
        self._has_old_links = line.number > 0
        self._earlier_questions = line.number
        self._probes = count(FIRST_PROBE + line.number * PROBES_PER_NUMBER)
        self._wire = client_wire_format(line.topics)
        self._gate = FrameGate(self._wire, keys.cluster)
        self._unanswered: set[str] = set()  # silent since they were last asked, or since their link ended
        self._is_waiting = False
        self._is_closed = False

    @property
    def addresses(self) -> tuple[str, ...]:
        """The peers that are known, the one that is talked to first."""
        return Addresses.of(self._addresses, self.contact)

    def add_addresses(self, addresses: Iterable[str]) -> None:
        """Add fallback addresses. They are numeric, as peers advertise them."""
        self._addresses = list(dict.fromkeys((*self._addresses, *addresses)))

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: type[BaseException] | None = None, *_: object) -> None:
        if kind is None:
            self.close()
        else:
            self.hang_up()

    def hang_up(self) -> None:
        """Close the connections too. It takes no lock and starts no thread, so a finalizer may call it."""
        self._lender = None
        self.close()

    def close(self) -> None:
        """Hang up, or leave the connections to the next client."""
        if self._is_closed:
            return
        self._is_closed = True
        transport, self._transport = self._transport, cast("ZmqTransport", HungUp())
        if self._lender is None or self._is_waiting:  # it was interrupted, or another thread still uses it
            transport.close()
            return
        if not is_channel(self.topics):
            for address in sorted(self._unanswered):
                transport.forget(address)
        self._lender.give_back(Line(transport, self._carried, self._number))

    def ask(self, question: Any, answer_type: type[AnswerT], *, more_s: float = 0.0) -> AnswerT:
        """The answer of the first peer that gives one.

        Args:
            question: It is a message of `p2p.messages.questions`. Its field `number` is filled in here.
            more_s: It is added to the timeout, for a question that is large or takes the peer long.

        Raises:
            NoPeerReached: none answered; the text says why for each.
            RequestRefused: one answered that it will not.
        """
        question = self._numbered(question)
        tries_left = TRIES_AFTER_OUTAGE
        while True:
            try:
                return self._ask_in_turn(question, answer_type, more_s)
            except NoPeerReached:
                if self._has_old_links and any(isinstance(one, Timeout) for one in self._failed.values()):
                    self._has_old_links = False  # a reboot or another network may have cut them unnoticed
                    continue
                if not tries_left or not self.outlast():
                    raise self._none_reached() from None  # now with the reasons of other routes
                tries_left -= 1

    def ask_members(self) -> MembersAre:
        """Ask a peer for its view of the ring."""
        return self.ask(AskMembers(number=0), MembersAre)

    def ask_shortfall(self) -> MembersAre:
        """Like `ask_members`, and have the peer count the files that lack copies."""
        for _ in range(MAX_COUNTED_PAGES):
            answer = self.ask(AskMembers(number=0, counts_files=True), MembersAre)
            if not answer.shortfall.is_counting:
                break
        return answer

    def outlast(self) -> bool:
        """With patience or a new route, wait until a peer answers and turn to it; return whether one has.

        Raises:
            RequestRefused: the ring runs another release, and this client has work for it.
        """
        if self._turn_to_other_release():
            return True
        has_new_route = self._find_route()
        began_at = time.monotonic()
        trial_ends_at = began_at + self._timeout_s if has_new_route else -inf
        since = self.contact.outage_since or time.strftime("%H:%M:%S")
        self.contact.outage_since = since
        failed = dict(self._failed)
        self._responder = ""
        probe_at = began_at
        while not self._responder:
            now = time.monotonic()
            is_patient = self.contact.is_patient(now) and not self._is_closed
            if not is_patient and now >= trial_ends_at:
                break
            if now >= probe_at:
                probe_at = now + RENEW_S
                self._failed = {}
                self._look_for_peers()
                self._probe()
            if is_patient and now >= began_at + RENEW_S:
                end = "Ctrl-C" if self.contact.until == inf else "the timeout"
                warn(f"no peer has answered since {since}; waiting for one, until {end}. Jobs continue")
            self._arrived(min(probe_at, max(self.contact.until, trial_ends_at)) - now)
            if not self._responder and self._turn_to_other_release():
                self.contact.outage_since = ""
                return True
        self.contact.outage_since = ""
        if not self._responder:
            self._failed = failed
            return False
        self._failed = {}
        self._addresses.sort(key=lambda address: address != self._responder)
        self._hear(self._responder)
        return True

    def _turn_to_other_release(self) -> bool:
        """Return whether a peer of another release is asked from now on."""
        if self._foreign is None:
            return False
        (address, reason), self._foreign = self._foreign, None
        if reason is _EARLIER and self.contact.has_met_our_release:
            return False
        if self._has_sent_work:
            self._has_sent_work = False
            raise RequestRefused(f"{address} refuses: {reason}")
        self.contact.asks_other_release = True
        self._failed = {}
        self._addresses.sort(key=lambda one: one != address)
        return True

    def _find_route(self) -> bool:
        """Return whether the route has changed since the last call; search first, if about to give up."""
        now = time.monotonic()
        has_timed_out = -inf < self.contact.until <= now
        if has_timed_out or self.contact.is_patient(now):
            return False
        route = self._route()
        route.recover()
        known, self._route_changes = self._route_changes, route.changes
        return known != route.changes

    def _look_for_peers(self) -> None:
        """Add the addresses at which the ring may be by now."""
        given = list(self.contact.resolved)
        saved = saved_ring.rebuilt(given)
        found, _ = _resolved([*given, *saved], self.contact.resolved)
        candidates = dict.fromkeys((*found, *self.contact.learned))
        fresh = [address for address in candidates if address not in self._addresses][-MAX_PEERS // 2 :]
        if fresh:
            self._addresses = self._addresses[: MAX_PEERS - len(fresh)] + fresh

    def _ask_in_turn(self, question: Any, answer_type: type[AnswerT], more_s: float) -> AnswerT:
        self._failed = dict(self._unresolved)
        while address := next((one for one in self._addresses if one not in self._failed), ""):
            if (answer := self._answer_of(address, question, answer_type, more_s)) is not None:
                return answer
            self._turn_away(address, Timeout(f"no answer within {round(self._timeout_s + more_s, 3):g} s"))
        raise self._none_reached()

    def _none_reached(self) -> NoPeerReached:
        if saved_ring.is_stopped(self._failed):
            return NoPeerReached("no peer reached: your ring is stopped; 'ringreduce up' starts it")
        reasons = "; ".join(f"{address}: {reason}" for address, reason in self._failed.items())
        trouble = self._route().trouble
        other_routes = f"; nor by another route ({trouble})" if trouble else ""
        is_ring_of_up = any(map(saved_ring.is_saved, self._failed))
        remedy = ""
        if is_ring_of_up:
            remedy = "; if the hosts have rebooted, 'ringreduce up' restarts their peers"
        elif self._failed == {saved_ring.DEFAULT_PEER: NOBODY_THERE}:
            remedy = "; start a peer with 'ringreduce peer', or name your ring with --peer or --cluster"
        return NoPeerReached(f"no peer reached ({reasons}){other_routes}{remedy}")

    def _ask_one(self, address: str, question: Any, answer_type: type[AnswerT]) -> AnswerT | None:
        """Ask a certain peer; None if it does not answer."""
        self._failed.pop(address, None)
        return self._answer_of(address, self._numbered(question), answer_type, 0.0)

    def gather(
        self,
        questions: Sequence[tuple[str, Any]],
        answer_type: type[AnswerT],
        patience_s: Callable[[AnswerT], float] | None = None,
    ) -> list[AnswerT | None]:
        """Send questions to their addresses all at once; return the answer to each, None for a late one.

        Args:
            patience_s: It says how long to wait for the others after an answer.
        """
        waiting: dict[int, int] = {}  # the index, by the question's number
        for index, (address, question) in enumerate(questions):
            question = self._numbered(question)
            waiting[question.number] = index
            self._failed.pop(address, None)  # it may answer this time
            self._send(address, question)
        answers: list[AnswerT | None] = [None] * len(questions)
        deadline = time.monotonic() + self._timeout_s
        while any(questions[index][0] not in self._failed for index in waiting.values()):
            if (left_s := deadline - time.monotonic()) <= 0:
                break
            for message in self._arrived(left_s):
                if (number := message.number) in waiting and type(message) is answer_type:
                    answers[waiting.pop(number)] = message
                    if patience_s is not None:
                        deadline = min(deadline, time.monotonic() + patience_s(message))
        return answers

    def _answer_of(
        self, address: str, question: Any, answer_type: type[AnswerT], more_s: float
    ) -> AnswerT | None:
        self._send(address, question)  # it may wait for the first login
        asked_at = time.monotonic()
        while (left_s := self._left_s(asked_at) + more_s) > 0 and address not in self._failed:
            for message in self._arrived(left_s):
                if type(message) is answer_type and getattr(message, "number", None) == question.number:
                    return message
        return None

    def _left_s(self, since: float) -> float:
        """Return how much longer to wait for an answer. The timeout begins anew while pages travel."""
        return max(since, self._paged_at) + self._timeout_s - time.monotonic()

    def watch(self) -> Iterator[Happened]:
        """Membership events of one peer from now on, without end; of another one when that peer falls silent.

        The first event of each peer is named ``watching``.

        Raises: as `ask`.
        """
        from p2p.messages.ring import Happened, Watch

        while True:
            yield self.ask(Watch(number=0, lease_s=WATCH_LEASE_S), Happened)
            address = self._addresses[0]
            question = Watch(number=self._number, lease_s=WATCH_LEASE_S)
            heard_at = renewed_at = time.monotonic()
            while (now := time.monotonic()) - heard_at < WATCH_RENEW_S + self._timeout_s:
                if now - renewed_at >= WATCH_RENEW_S:
                    renewed_at = now
                    self._send(address, question)
                for message in self._arrived(WATCH_RENEW_S):
                    if isinstance(message, Happened) and message.number == question.number:
                        heard_at = time.monotonic()
                        if message.event != "watching":
                            yield message
            self._turn_away(address, "fell silent")

    def _pace(self, address: str, *, is_inward: bool = False) -> Pace:
        """Return the pace of data to a peer, or from it."""
        key = address, is_inward
        if key not in self._paces:
            is_near = is_this_machine(address) and not self._route().is_tunnelled
            first_bytes = NEAR_WINDOW_BYTES if is_near else FIRST_WINDOW_BYTES
            by_all = self.contact.inward if is_inward else self.contact.outward
            self._paces[key] = Pace(
                is_near=is_near,
                first_bytes=first_bytes,
                by_all=by_all,
                clock=time.monotonic,
                is_link_idle=None if is_inward else partial(self._transport.is_link_idle, address),
            )
        return self._paces[key]

    def _silent_last(self, addresses: Iterable[str]) -> list[str]:
        return sorted(addresses, key=lambda address: address in self._silent)

    def _numbered(self, question: Any) -> Any:
        self._number += 1
        return replace(question, number=self._number)

    def _send(self, address: str, message: Any) -> None:
        if self._is_new_to_hosts and not isinstance(message, AskMembers):
            self._send(address, AskMembers(number=0))  # its answer comes first, and nobody waits for it
        if self._may_probe and len(self._addresses) > 1 and address == self._addresses[0]:
            is_later = address in self.contact.answered or self._route().is_tunnelled
            after_s = PROBE_LATER_S if is_later else PROBE_AFTER_S
            self._probe_at = min(self._probe_at, time.monotonic() + after_s)
        envelope = Envelope(
            cluster=self._cluster, ring_digest=b"", sender=self._name, incarnation=0, message=message
        )
        self._unanswered.add(address)
        frame = self._wire.encode(envelope)
        if is_work(message, self._wire):
            self._has_sent_work = True
            self.contact.asks_other_release = False  # the ring may have been upgraded since
        elif self.contact.asks_other_release:
            frame = in_version(frame, COMMON_VERSION)
        self._transport.send(address, frame)

    @cached_property
    def _paged_frames(self) -> PagedFrames:
        from p2p.transport.paged_frames import PagedFrames  # few commands need it

        return PagedFrames()

    def _messages_in(self, arrival: Arrival) -> list[Any]:
        """Return a frame's message, or those whose pages it completes."""
        message = self._admitted(arrival.frame, arrival.remote)
        if message is None:
            return []
        if not self._is_for_earlier_client(getattr(message, "number", 0)):
            self._unanswered.discard(arrival.remote)
        if not isinstance(message, PageMessage):
            return [message]
        now = self._paged_at = time.monotonic()
        answer, frames = self._paged_frames.receive(message, arrival.remote, now)
        self._paged_frames.expire(now)
        if answer is not None:
            self._send(arrival.remote, answer)
        return [self._admitted(frame, arrival.remote, is_joined=True) for frame in frames]

    def _decoded(self, frame: bytes, *, is_joined: bool = False) -> Any:
        """Return the message of a frame in our version or the common one. Raises `WireError`."""
        if peek_version(frame) == COMMON_VERSION:
            frame = in_version(frame, self._wire.version)
        else:
            self.contact.has_met_our_release = True
        return self._gate.admit(frame, Role.PEER, is_joined=is_joined).message

    def _admitted(self, frame: bytes, remote: str, *, is_joined: bool = False) -> Any:
        """Return a frame's message; None if it only says that the peer runs another release."""
        try:
            message = self._decoded(frame, is_joined=is_joined)
        except WireError as error:
            self._lender = None
            raise RequestRefused(f"{remote}: {error}") from None
        if isinstance(message, Refused):
            self._lender = None  # more refusals may follow, and they do not all name their question
            if (reason := _BY_KIND.get(message.kind)) is None:
                raise RequestRefused(f"{remote} refuses: {message.text}")
            if not self.contact.asks_other_release:  # else it refuses a frame from before that choice
                self._foreign = remote, reason
                self._turn_away(remote, reason)
            return None
        return message

    def _arrived(self, timeout_s: float) -> list[Any]:
        """Wait a little, and return the messages that have come."""
        due_s = max(0.0, min(self._probe_at, self._leave_at) - time.monotonic())
        self._is_waiting = True
        try:
            self._transport.wait(min(timeout_s, LONGEST_WAIT_S, due_s))
        except KeyboardInterrupt:
            self.contact.give_up()
            raise
        self._is_waiting = False
        messages: list[Any] = []
        for message in chain.from_iterable(map(self._messages_in, self._transport.receive(ANSWERS_PER_TURN))):
            if self._is_for_earlier_client(getattr(message, "number", 0)):
                continue
            if isinstance(message, MembersAre):
                self._note_members(message)
            if isinstance(message, MembersAre) and message.number >= FIRST_PROBE:
                self._on_probed(message)
            else:
                messages.append(message)
        if messages and not self._is_heard:
            self._hear(self._addresses[0])
        for notice in self._transport.take_notices():
            if isinstance(notice, LinkFailed):
                self._turn_away(notice.address, Timeout(notice.reason) if notice.timed_out else notice.reason)
            elif isinstance(notice, LinkEnded):
                self._on_link_ended(notice.address)
        if time.monotonic() >= self._leave_at:
            self._leave_at = inf
            self._turn_away(self._addresses[0], Timeout("no answer, and the others do not see it"))
        elif time.monotonic() >= self._probe_at:
            self._probe()
        return messages

    def _is_for_earlier_client(self, number: int) -> bool:
        earlier = self._earlier_questions
        return 0 < number <= earlier or 0 <= number - FIRST_PROBE < earlier * PROBES_PER_NUMBER

    def _on_link_ended(self, address: str) -> None:
        """Such a link reports no later failure, so no other client may get it."""
        if address in self._addresses or address in self._unanswered:
            self._unanswered.add(address)
            self._leave(address)
        else:  # an earlier client has made it
            self._transport.forget(address)

    def _note_members(self, answer: MembersAre) -> None:
        from p2p.client.host_names import hear_of, hear_of_absent

        self._is_new_to_hosts = False
        hear_of(answer.members)
        hear_of_absent(answer.shortfall.absent, answer.members)
        if answer.earlier_peers and not any(map(saved_ring.is_locked, list(saved_ring.in_use))):
            warn(answer.earlier_peers)
        self.contact.members[:] = answer.members
        self.contact.learned[:] = [one.address for one in answer.members if one.status.in_ring][:MAX_PEERS]

    def _probe(self) -> None:
        """Ask all peers whether they are there."""
        self._may_probe = False
        self._probe_at = inf
        self._responder = ""
        fresh = {next(self._probes): address for address in self._addresses if address not in self._failed}
        self._probed = dict([*self._probed.items(), *fresh.items()][-MAX_PEERS * 8 :])
        for number, address in fresh.items():
            self._send(address, AskMembers(number=number))

    def _on_probed(self, answer: MembersAre) -> None:
        address = self._probed.get(answer.number)
        first = self._addresses[0]
        if address is None or address not in self._addresses:
            return
        if address == first:
            self._responder = address
            self._hear(address)
        elif not self._responder:
            self._responder = address
            self._addresses.remove(address)
            self._addresses.insert(1, address)
            seen = {member.status for member in answer.members if member.address == first}
            if self._is_heard:
                return
            is_arbitrary = saved_ring.is_saved(first) and first not in self.contact.answered
            if seen and Status.ALIVE not in seen:
                self._leave_at = time.monotonic()
            elif not seen or is_arbitrary:
                self._leave_at = time.monotonic() + UNLISTED_S

    def _hear(self, address: str) -> None:
        self._is_heard = True
        self._may_probe = self._has_old_links = False
        self._probed = {}
        self._probe_at = self._leave_at = inf
        self.contact.answered.add(address)
        self.contact.silent.discard(address)

    def _leave(self, address: str) -> None:
        """Turn to another peer, if there is one; the last is waited for, as it may be started again."""
        if any(other != address and other not in self._failed for other in self._addresses):
            self._turn_away(address, "the connection has ended")

    def _go_round(self) -> None:
        """Talk to the next peer."""
        self._addresses.append(self._addresses.pop(0))

    def _learn(self, address: str) -> None:
        if address not in self._addresses and len(self._addresses) < MAX_PEERS:
            self._addresses.append(address)

    def _moved(self, address: str) -> Moved:
        """Leave a peer for the next.

        Raises:
            NoPeerReached: all have failed since one of them last answered.
        """
        reason = self._failed.pop(address, Timeout(f"no answer within {SILENCE_S:g} s"))
        if address in self._addresses[-1:] and len(self._addresses) > 1:
            self._failed[address] = reason  # it was put behind the others when its link failed
        else:
            self._turn_away(address, reason)
        if len(self._failed) >= len(self._addresses) and not self.outlast():
            raise self._none_reached()
        return Moved(address, self._addresses[0], isinstance(reason, OtherRelease))

    def _let_pass(self, seconds: float) -> None:
        """Wait, discarding any messages that arrive."""
        until = time.monotonic() + seconds
        while (left_s := until - time.monotonic()) > 0:
            self._arrived(left_s)

    def _turn_away(self, address: str, reason: str) -> None:
        """Move a failed address to the end of the list; it may be back by the time the others fail."""
        if address in self._addresses and address not in self._failed:
            if address == self._addresses[0]:
                self._is_heard = False
                self._leave_at = inf
                self._may_probe = True
            if isinstance(reason, Timeout):
                self.contact.silent.add(address)
            self._transport.forget(address)
            self._failed[address] = reason
            self._addresses.remove(address)
            self._addresses.append(address)


def _resolved(addresses: Sequence[str], known: dict[str, str]) -> tuple[list[str], dict[str, str]]:
    found: list[str] = []
    reasons: dict[str, str] = {}
    for text in addresses:
        address = parse_address(text)
        try:
            known[text] = str(resolve(address))
        except NameNotResolved as error:  # an outage takes the name service too
            if text not in known and len(addresses) == 1:
                raise
            if text not in known:
                reasons[text] = str(error)
                continue
        found.append(known[text])
    return list(dict.fromkeys(found)), reasons

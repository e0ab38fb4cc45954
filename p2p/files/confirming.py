"""Confirms with the voters that this peer is not behind, before it answers a question about names.

Theory of operation
-------------------
A peer can miss entries without noticing: it was off, paused or cut off, or a message was lost. So each
question starts a *check*. The peer asks all members whether they know more about the name, or the names below
a prefix, or about an output that contains them. If one does, the two compare their catalogues
(`p2p.files.comparing`). A member *counts* once it has answered and we have what it knew.

========================================================  ===================================================
a check passes when                                       why that suffices
========================================================  ===================================================
a majority of our voters counts and has our list          it overlaps the majority of every earlier put
all that answer count, and they have a deciding list      the same, for that list (`p2p.files.voters`)
reads only: the other of two voters is silent             we had to accept every put, unless it went on alone
reads only: all other voters were killed or have left     none can write, and we were in touch until then
========================================================  ===================================================

The last row keeps files readable on the last peer that runs. Each put first claims its name at all members,
so the row excludes names with an open claim, and a peer whose disk has refused an entry. The peer can still
miss a put if it was cut off shortly before the others were killed, or if they return out of its reach. After
a pause, both rows for reads wait `AWAKE_S` for the others to be found.

Answers name the other of two while it may be going on alone (`missed`), and clients warn.

The peer checks by itself every `CHECK_EVERY_S`, and when members or their lists change. If its own list needs
a change, that check is a *whole* one, of all names, and `p2p.files.voters` says what follows.

Writes the list of voters to disk.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from dataclasses import InitVar, dataclass, field
from math import inf, nextafter
from typing import Final

from msgspec.structs import replace

from mapreduce.engines.ring.replicas.broken_disks import broken_disks
from mapreduce.engines.ring.replicas.placement import DRAINING
from membership.bounds import NodeId
from membership.view import Member, Status
from p2p.core.context import Context
from p2p.files.catalogue import REMOVAL_KEPT_S, Catalogue, supersedes
from p2p.files.comparing import Comparisons
from p2p.files.outputs import above
from p2p.files.voter_file import VoterFile
from p2p.files.voters import Voters, covers, has_majority, latest
from p2p.messages import file_upkeep as u
from p2p.messages.entries import Entry, NameRow, Parting, VoterList
from p2p.messages.keys import ALONE_META

CHECK_EVERY_S: Final = 5.0
PAUSE_S: Final = 0.05
ASK_AGAIN_S: Final = 0.5
SILENT_S: Final = 1.0  # a check waits this long for members that it may not need
IN_TOUCH_S: Final = CHECK_EVERY_S + 2.0
PAUSED_S: Final = 2.0  # the service is ticked every second
AWAKE_S: Final = 3.0  # peers look for a lost one every two seconds
HAND_OVER_S: Final = 3.0
CLOCK_MARGIN_S: Final = 3600.0
MAX_CHECKED_CHARS: Final = 150_000  # of the names in one check, so that it fits a frame
NO_FILE: Final = "0" * 40
WAITS_ALONE: Final = (ALONE_META, "wait")


@dataclass(slots=True)
class Check:
    """A check of one name (`row`), of the names below a `prefix`, or of the list of voters alone.

    `rows` narrow a prefix down to some names and their directories.
    """

    number: int
    began_at: float
    row: NameRow | None
    prefix: str | None
    rows: tuple[NameRow, ...] = ()
    asked_at: dict[NodeId, float] = field(default_factory=dict)
    answers: dict[NodeId, u.NamesChecked] = field(default_factory=dict)
    to_compare: set[NodeId] = field(default_factory=set)

    def is_about(self, name: str) -> bool:
        """Return whether the check includes a name."""
        if self.subject.startswith(f"{name}/"):
            return True
        return name == self.subject if self.row is not None else name.startswith(self.subject)

    @property
    def subject(self) -> str:
        """The name or the prefix."""
        return self.row.name if self.row is not None else self.prefix or ""


@dataclass(eq=False, repr=False)
class Confirming:
    """The checks of one peer, and its list of voters.

    Args:
        catalogue: It is only read.
        comparisons: It fetches what other peers know.
        file: It stores the list.
        has_waited: It tells whether the peer has waited for others after its start (`p2p.files.catching_up`).
    """

    _context: Context
    _catalogue: Catalogue
    _comparisons: Comparisons
    _file: VoterFile
    _has_waited: Callable[[], bool]
    now: InitVar[float]

    def __post_init__(self, now: float) -> None:
        self.voters = Voters(self._context.me, self._file.load())
        self._checks: dict[int, Check] = {}
        self._own: Check | None = None
        self._due_at = now
        self._checked_at = self._passed_at = -inf
        self._leaves_at = self._met_at = inf
        self._reports: dict[NodeId, u.VoterReport] = {}  # the latest of each member
        self._rumoured: dict[NodeId, Parting] = {}  # known to others; we may still lack their entries
        self._heard_at_s: dict[NodeId, float] = {}
        self._shared_at_s: dict[NodeId, float] = {}
        self._hung_up: set[NodeId] = set()  # while we were in touch
        self._ticked_at = now
        self._woke_at = -inf
        self._seen: tuple[int, frozenset[NodeId]] = (-1, frozenset())
        self._save_error = ""

    # -- checks ----------------------------------------------------------------------------------------

    def begin(
        self, now: float, *, name: str | None = None, prefix: str | None = None, only: Sequence[str] = ()
    ) -> Check:
        """Ask all members about a name, or the names below a prefix. The caller must `end` the check.

        Args:
            only: Of the names below the prefix, only these matter.
        """
        row = None if name is None else self._row(name)
        check = Check(self._context.fresh_number(), now, row, prefix)
        siblings = {one.rpartition("/")[0]: one for one in only}
        names = sorted(set(only).union(*map(above, siblings.values())))
        if len(names) <= u.NAMES_AT_A_TIME and sum(map(len, names)) <= MAX_CHECKED_CHARS:
            check.rows = tuple(map(self._row, names))
        self._checks[check.number] = check
        self._ask(check, now)
        return check

    def _row(self, name: str) -> NameRow:
        known = self._catalogue.known(name)
        return known.row if known else NameRow(name=name, version=0, file=NO_FILE)

    def end(self, check: Check) -> None:
        """Forget a check."""
        del self._checks[check.number]

    def on_check(self, message: u.CheckNames, sender: NodeId, now: float) -> None:
        """Answer another peer's check."""
        self._take_report(message.report, sender, now)
        known = None if message.row is None else self._catalogue.known(message.row.name)
        has_more = known is not None and supersedes(known, message.row)
        if message.prefix is not None and message.report.state != self._catalogue.state:
            has_more |= any(supersedes(self._row(row.name), row) for row in message.rows)
            has_more |= not message.rows and self._catalogue.knows_below(message.prefix)
        theirs = {row.name: row for row in message.above}
        subject = message.row.name if message.row is not None else message.prefix or ""
        if message.report.state != self._catalogue.state:
            has_more |= any(supersedes(row, theirs.get(row.name)) for row in self._rows_above(subject))
        is_other = message.report.voters != self.voters.own
        answer = u.NamesChecked(
            number=message.number,
            report=self._report(sender, now),
            has_more=has_more,
            partings=tuple(self.voters.partings.values()) if is_other else (),
        )
        self._context.send(sender, answer)

    def on_checked(self, message: u.NamesChecked, sender: NodeId, now: float) -> bool:
        """Take an answer to one of our checks; return False if nothing waits for it."""
        self._take_report(message.report, sender, now)
        self._rumoured.update({parting.node: parting for parting in message.partings})
        check = self._checks.get(message.number)
        if check is None or sender in check.answers:
            return False
        check.answers[sender] = message
        has_parted = self._is_new(message.report.parting) and message.report.state != self._catalogue.state
        if message.has_more or has_parted:
            check.to_compare.add(sender)
        self._compare(check, now)
        return True

    def deciding(self, check: Check, now: float) -> VoterList | None:
        """Return the voters whose majority a check has reached, None while it has not."""
        lists = self._counting(check)
        own = self.voters.own
        others = [answer.report.voters for answer in check.answers.values()]
        if self.voters.is_unanimous(lists) and latest([own, *others]) == own and not self._outsiders(lists):
            found: VoterList | None = own
        else:
            found = self.voters.deciding(lists) if self.has_all_answers(check, now) else None
        is_alone = found is not None and set(found.nodes) <= {self._context.me}
        is_founding = found is not None and not found.nodes
        return None if (is_alone or is_founding) and not self._has_waited() else found

    def may_read(self, check: Check, now: float, *, can_store: bool) -> bool:
        """Return whether this peer has every acknowledged entry that a check asks about."""
        if self.deciding(check, now) is not None:
            return True
        lists = self._counting(check)
        own = self.voters.own
        if (
            not self.voters.is_settled
            or self._has_just_woken(now)
            or latest(lists.values()) != own
            or not self.has_all_answers(check, now)
        ):
            return False
        missing = {node for node in own.nodes if node not in lists}
        if len(own.nodes) == 2 and self._context.me in own.nodes:
            return missing.isdisjoint(member.id for member in self._context.view.alive)
        killed = {node for node in self._hung_up if self._context.swim.closed.get(node)}
        is_undecided = any(map(check.is_about, self._catalogue.undecided(self._passed_at - CHECK_EVERY_S)))
        return missing <= killed | self._left() and can_store and not is_undecided

    def absent(self) -> list[NodeId]:
        """Return the voters of the latest known list that are not in the ring."""
        return sorted(set(self._latest_known().nodes) - self._context.member_ids())

    def missed(self) -> Parting | None:
        """Return the other peer of two while this one answers without it: it may be taking puts too."""
        own = self.voters.own.nodes
        me = self._context.me
        if own == (me,):
            partings = [parting for parting in self.voters.partings.values() if parting.may_go_on]
            return max(partings, key=lambda parting: parting.dropped_at_s, default=None)
        if len(own) != 2 or me not in own:
            return None
        other = own[1] if own[0] == me else own[0]
        if not self._may_go_on(other):
            return None
        heard_at_s = self._heard_at_s.get(other, 0.0)
        return Parting(node=other, dropped_at_s=0.0, shared_at_s=0.0, heard_at_s=heard_at_s)

    def _may_go_on(self, node: NodeId) -> bool:
        """Whether a voter is silent, and not known to have stopped or to wait for us."""
        member = self._context.swim.get(node)
        if member is not None and (
            member.status in (Status.ALIVE, Status.LEFT) or WAITS_ALONE in member.meta
        ):
            return False
        return not (node in self._hung_up and self._context.swim.closed.get(node))

    def is_hopeless(self, now: float) -> bool:
        """Return whether no check can pass until a peer returns or an operator steps in."""
        here = self._context.member_ids()
        newest = self._latest_known()
        if not self.absent() or self._has_just_woken(now):
            return False
        lists = {node: self._reports[node].voters if node in self._reports else newest for node in here}
        has_most = has_majority(newest.nodes, {**lists, self._context.me: self.voters.own})
        # Peers from backups have no lists, and found one when most of their former voters are here.
        if not newest.epoch:
            has_most = 2 * len(self.absent()) < len(newest.nodes)
        return not has_most and not self._may_shrink(dict.fromkeys(here, self.voters.own))

    def is_in_touch(self, now: float) -> bool:
        """Return whether this peer's own check has passed lately."""
        return self.voters.is_settled and now - self._passed_at <= IN_TOUCH_S

    def _has_just_woken(self, now: float) -> bool:
        return now - self._ticked_at > PAUSED_S or now - self._woke_at < AWAKE_S

    def _ask(self, check: Check, now: float) -> None:
        for node in sorted(self._context.member_ids() - {self._context.me} - check.answers.keys()):
            if now - check.asked_at.get(node, -inf) >= ASK_AGAIN_S:
                check.asked_at[node] = now
                report = self._report(node, now)
                question = u.CheckNames(
                    number=check.number,
                    report=report,
                    row=check.row,
                    prefix=check.prefix,
                    above=self._rows_above(check.subject),
                    rows=check.rows,
                )
                self._context.send(node, question)

    def _rows_above(self, name: str) -> tuple[NameRow, ...]:
        return tuple([one.row for one in map(self._catalogue.known, above(name)) if one is not None])

    def _compare(self, check: Check, now: float) -> None:
        if check.to_compare and self.has_met_all(now):
            for node in sorted(check.to_compare & self._context.member_ids()):
                self._comparisons.want(node, now, check.number)

    def _counting(self, check: Check) -> dict[NodeId, VoterList]:
        """Return the lists of the peers that count for a check, ours included."""
        check.to_compare -= {
            one for one in check.to_compare if self._comparisons.has_all_of(one, check.number)
        }
        lists = {
            one: answer.report.voters for one, answer in check.answers.items() if one not in check.to_compare
        }
        return {**lists, self._context.me: self.voters.own}

    def has_all_answers(self, check: Check, now: float) -> bool:
        """Return whether we have what the answering members knew, and have waited for the silent ones."""
        if not check.to_compare.isdisjoint(self._context.member_ids()):
            return False
        alive = {member.id for member in self._context.view.alive} - {self._context.me}
        return alive <= check.answers.keys() or now - check.began_at >= SILENT_S

    def _outsiders(self, lists: dict[NodeId, VoterList]) -> bool:
        """Return whether a member does not count yet that may have given names without our voters."""
        return any(
            member.id not in self._reports or self._reports[member.id].voters.nodes
            for member in self._context.view.alive
            if member.id not in lists and member.id not in self.voters.own.nodes
        )

    # -- reports ---------------------------------------------------------------------------------------

    def _report(self, to: NodeId, now: float) -> u.VoterReport:
        return u.VoterReport(
            voters=self.voters.own,
            state=self._catalogue.state,
            returned_s=self.voters.returned_s,
            parting=self.voters.partings.get(to),
            forgets_before_s=self._context.clock.at(now) - REMOVAL_KEPT_S + CLOCK_MARGIN_S,
        )

    def _take_report(self, report: u.VoterReport, sender: NodeId, now: float) -> None:
        before = self._reports.get(sender)
        self._reports[sender] = report
        self._heard_at_s[sender] = self._context.clock.at(now)
        if report.state == self._catalogue.state:
            self._shared_at_s[sender] = self._heard_at_s[sender]
        is_news = before is None or (before.voters, before.parting) != (report.voters, report.parting)
        if is_news and self._needs_change():
            self._check_soon()

    def _latest_known(self) -> VoterList:
        former = VoterList(nodes=self.voters.former)
        return latest(
            [
                self.voters.own if self.voters.own.nodes else former,
                *(report.voters for report in self._reports.values()),
            ]
        )

    # -- peers that return -----------------------------------------------------------------------------

    def has_met_all(self, now: float) -> bool:
        """Return whether we know which members have been away. Until then we take no names."""
        if self.voters.is_settled:
            return True
        others = {member.id for member in self._context.view.alive} - {self._context.me}
        return others <= self._reports.keys() or now - self._met_at >= SILENT_S

    def refuses(self, entry: Entry, sender: NodeId) -> bool:
        """Return whether an entry from a returning peer may be one whose removal we have forgotten."""
        if self._catalogue.known(entry.name) is not None:
            return False
        returned_s = self._reports[sender].returned_s if sender in self._reports else 0.0
        partings = (self.voters.partings.get(sender), self._rumoured.get(sender))
        return any(
            one is not None and one.dropped_at_s > returned_s and covers(one, entry) for one in partings
        )

    def is_outdated(self, entry: Entry, by: NodeId | None = None) -> bool:
        """Return whether a peer (or any) once knew our entry, and may have forgotten what became of it."""
        for node, report in self._reports.items():
            parting = report.parting
            if by not in (None, node) or parting is None or not self._is_new(parting):
                continue
            # Without a list we come from a backup, which may be much older than our parting.
            missed_from_s = parting.heard_at_s if self.voters.own.nodes else 0.0
            if max(missed_from_s, entry.made_at_s) < report.forgets_before_s and covers(parting, entry):
                return True
        return False

    def _has_parted(self) -> bool:
        """Return whether a member has dropped us as a voter since we last caught up."""
        return any(self._is_new(report.parting) for report in self._reports.values())

    def _is_new(self, parting: Parting | None) -> bool:
        return parting is not None and parting.dropped_at_s > self.voters.returned_s

    # -- changing the list -----------------------------------------------------------------------------

    def forget_absent(self, now: float) -> list[NodeId]:
        """Make the members the voters, on an operator's word; return the voters that no longer count."""
        absent = self.absent()
        if absent:
            self.voters.own = self._latest_known()
            self.voters.change(self._context.member_ids())
            self._context.warn(f"names: an operator has declared {', '.join(absent)} lost")
            self._changed(now)
        for parting in [parting for parting in self.voters.partings.values() if parting.may_go_on]:
            self.voters.partings[parting.node] = replace(parting, may_go_on=False)
            if parting.node not in self._context.member_ids():
                absent.append(parting.node)
            self._save()
        return absent

    def drain(self, now: float) -> None:
        """Begin to hand our names over."""
        self._leaves_at = min(self._leaves_at, now)
        self._save()
        self._check_soon()

    def has_handed_over(self, now: float) -> bool:
        """Return whether a staying voter has all our names, or we have waited long enough for that."""
        staying = self._staying()
        has_all = any(
            one in self._reports and self._reports[one].state == self._catalogue.state for one in staying
        )
        return has_all or not staying or now - self._leaves_at >= HAND_OVER_S

    def _needs_change(self) -> bool:
        own = self.voters.own
        is_missing = self._context.me not in own.nodes and self._may_change_list()
        is_old = self._latest_known() != own or bool(self._gone(own.nodes))
        return not self.voters.is_settled or is_missing or self._has_parted() or is_old

    def _check_soon(self) -> None:
        self._due_at = min(self._due_at, self._checked_at + PAUSE_S)

    def _settle(self, check: Check, now: float) -> bool:
        """Act on our own check; return whether it has passed."""
        found = self.deciding(check, now)
        lists = self._counting(check)
        if check.prefix is None:
            return found is not None
        # Voters drop us at different times, and each refuses our entries until we have caught up with it.
        # A quick majority would end every check before a slow voter counts.
        if self._has_parted() and not self.has_all_answers(check, now):
            return False
        is_sole = found is None and self.has_all_answers(check, now) and self._may_shrink(lists)
        if found is None and not is_sole:
            return False
        voters = self.voters
        time_s = self._context.clock.at(now)
        before = voters.own
        answers = [answer for node, answer in check.answers.items() if node in lists]
        # We have returned only when we are on their lists: then a further absence makes a new parting.
        reports = [one.report for one in answers if self._context.me in one.report.voters.nodes]
        ours = [report.parting.dropped_at_s for report in reports if report.parting is not None]
        voters.returned_s = max([voters.returned_s, *ours])
        voters.adopt(found or before, [parting for answer in answers for parting in answer.partings])
        self._rumoured.clear()
        self._shared_at_s.update(dict.fromkeys(lists, time_s))
        sound = {node: one for node, one in lists.items() if node not in self._broken()}
        if sound != lists and not has_majority(voters.own.nodes, sound):
            # A peer with a broken disk would forget the new list, so its answer cannot carry a change.
            if self._may_shrink(sound):
                self._follow_ring(sound, time_s, is_sole=True)
        elif self._may_change_list():
            self._follow_ring(sound, time_s, is_sole=is_sole)
        if voters.own != before:
            self._changed(now)
        self._save()
        return True

    def _follow_ring(self, lists: dict[NodeId, VoterList], time_s: float, *, is_sole: bool) -> None:
        """Add ourselves to the list, and drop the voters that are gone."""
        nodes = set(self.voters.own.nodes or lists)
        gone = self._gone(nodes)
        # A peer's partings must be ordered, even if they are made by peers whose clocks differ.
        earlier = [self.voters.partings[node].dropped_at_s for node in gone if node in self.voters.partings]
        time_s = max(time_s, nextafter(max(earlier, default=0.0), inf))
        partings = [
            Parting(
                node=node,
                dropped_at_s=time_s,
                # The other of two may have gone on alone before we did.
                shared_at_s=self._shared_at_s.get(node, 0.0) if is_sole else time_s,
                heard_at_s=self._heard_at_s.get(node, 0.0),
                may_go_on=is_sole and self._may_go_on(node),
            )
            for node in gone
        ]
        self.voters.change(nodes.difference(gone) | {self._context.me}, partings)

    def _may_shrink(self, lists: dict[NodeId, VoterList]) -> bool:
        if not self._may_change_list():
            return False
        members = [self._context.swim.get(node) for node in self.voters.own.nodes]
        waits = any(member is not None and WAITS_ALONE in member.meta for member in members)
        dead = () if waits else self._gone(self._latest_known().nodes)
        return self.voters.goes_on_without(lists, self._left(), dead)

    def _may_change_list(self) -> bool:
        return self._leaves_at == inf and self._context.me not in self._broken()

    def _broken(self) -> set[NodeId]:
        return set(broken_disks(self._context.view))

    def _gone(self, nodes: Iterable[NodeId]) -> list[NodeId]:
        """Return those that are not in the ring, or have a broken disk."""
        return sorted(set(nodes) - (self._context.member_ids() - self._broken()))

    def _left(self) -> set[NodeId]:
        return {member.id for member in self._context.view if member.status is Status.LEFT}

    def _staying(self) -> list[NodeId]:
        members = [one for one in self._context.view.ring_members if one.id in self.voters.own.nodes]
        return [one.id for one in members if one.id != self._context.me and not _is_draining(one)]

    def _changed(self, now: float) -> None:
        self._save()
        self._checked_at = now
        self._check_soon()  # which tells the others

    def _save(self) -> None:
        hands_over = self._leaves_at < inf and bool(self._staying())
        try:
            self._file.save(self.voters.remembered(hands_over=hands_over))
            self._save_error = ""
        except OSError as error:  # tried again at each check
            if not self._save_error:
                self._context.warn(f"the list of voters cannot be saved: {error.strerror or error}")
            self._save_error = str(error)

    # -- time ------------------------------------------------------------------------------------------

    def tick(self, now: float) -> None:
        """Repeat what is unanswered, and keep our own check going."""
        if now - self._ticked_at > PAUSED_S:
            self._woke_at = now
            self._check_soon()
        self._ticked_at = now
        if self._has_news():
            self._look_around(now)
        own = self._own
        is_comparing = own is not None and not own.to_compare.isdisjoint(self._context.member_ids())
        if now >= self._due_at and not is_comparing:
            self._begin_own(now)
        for check in self._checks.values():
            self._ask(check, now)
            self._compare(check, now)
        self._finish_own(now)

    def _begin_own(self, now: float) -> None:
        if self._own is not None:
            self.end(self._own)
        is_leaving = self._leaves_at < inf and not self.has_handed_over(now)
        self._checked_at = now
        self._due_at = now + (ASK_AGAIN_S if is_leaving else CHECK_EVERY_S)
        self._own = self.begin(now, prefix="" if self._needs_change() or is_leaving else None)
        self._save()

    def _finish_own(self, now: float) -> None:
        if self._own is not None and self._settle(self._own, now):
            self._passed_at = now
            self.end(self._own)
            self._own = None
            if self._leaves_at < inf:
                self._due_at = min(self._due_at, now + 2 * PAUSE_S)

    def _has_news(self) -> bool:
        return self._seen != (self._context.swim.version, frozenset(self._context.swim.closed))

    def _look_around(self, now: float) -> None:
        """Membership has news."""
        swim = self._context.swim
        here = self._context.member_ids()
        self._seen = swim.version, frozenset(swim.closed)
        if self.is_in_touch(now) and self._passed_at >= self._woke_at:
            self._hung_up.update(swim.closed)
        self._hung_up.intersection_update(swim.closed)
        self._reports = {node: report for node, report in self._reports.items() if node in here}
        for times in (self._heard_at_s, self._shared_at_s):
            for node in times.keys() - here - set(self.voters.own.nodes):
                del times[node]
        if len(here) > 1:
            self._met_at = min(self._met_at, now)
        if self._needs_change() or here - {self._context.me} != self._reports.keys():
            self._check_soon()
        self._save()

    def next_deadline(self, now: float) -> float:
        """When to be ticked again."""
        if self._has_news():
            return now
        again_at = now + ASK_AGAIN_S / 2 if self._checks else inf
        # Our own check is not replaced while it compares, however overdue the next one is.
        return min(again_at, self._due_at if self._due_at > now or self._own is None else inf)


def _is_draining(member: Member) -> bool:
    return any(name == DRAINING for name, _ in member.meta)

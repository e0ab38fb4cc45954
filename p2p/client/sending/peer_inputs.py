"""A job's `peers:` inputs: asks every peer for its own files, and pins their splits to those peers.

Theory
------
``peers:/PATH`` names the matching files of every machine, ``peers:HOST,HOST:/PATH`` those of some. No machine
is left out silently:

==========================================================  ===============================================
a peer                                                      the submission
==========================================================  ===============================================
lists files                                                 reads them there, in the order of host and path
lists a file that another peer has listed                   reads it once, on either of them
lists nothing                                               warns; fails if no peer lists anything
was drained, or given up with `forget-absent`               leaves it out
is dead, silent or shut down, or cannot list                fails, and names it
==========================================================  ===============================================

An absent peer does not count if another one with its host name and address answers. Membership forgets absent
peers, so each listing also says which machines its peer expects (`p2p.files.machines`).

A source's path is an `Identified` one, which this machine cannot open by mistake. Planning looks at a
temporary file with the beginning of the real one instead.

Asks peers, and makes temporary files.
"""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from itertools import groupby, islice, pairwise
from typing import Any

from msgspec import structs

from mapreduce.engines.ring.replicas import environment_rules
from mapreduce.errors import InputError, UsageError
from mapreduce.packing.specs.options import SubmitOptions
from mapreduce.packing.specs.spec import InputFile, InputSplit, JobSpec, StepPlan
from mapreduce.plan import MAX_TASKS, SAMPLE_SPLIT_BYTES
from mapreduce.planned import PlannedJob
from mapreduce.records.inputs.identities import Identified, Identity
from mapreduce.records.inputs.names import PEERS, codec_of, shown
from mapreduce.records.inputs.remarks import Remark, Remarks, hidden_in
from mapreduce.records.inputs.split_planning import InputSource
from mapreduce.system.plain_text import counted, size_text, some_of
from membership.bounds import NodeId
from membership.view import Member
from p2p.client.connection import PATIENCE_S, RENEW_S, Client, Timeout
from p2p.errors import NoPeerReached
from p2p.files import machines
from p2p.messages.own_files import ListOwnFiles, MachineRow, OwnFileRow, OwnFilesAre
from p2p.transport.addresses import host_of

LISTING_LIMIT_S = 600.0
DIGESTS_LIMIT_S = 6 * 3600.0  # for a listing that reads all its files
FIRST_PAUSE_S = 0.005
LONGEST_PAUSE_S = 0.25
_named = partial(some_of, most=10)


@dataclass(slots=True)
class Listed:
    """What one peer has answered so far; `last` is its latest page."""

    member: Member
    rows: list[OwnFileRow] = field(default_factory=list)
    last: OwnFilesAre | None = None
    machines: list[MachineRow] = field(default_factory=list)

    @property
    def host(self) -> str:
        """Its machine's name."""
        return self.last.host if self.last else _host(self.member)


@dataclass(slots=True)
class _File:
    host: str
    row: OwnFileRow
    peers: list[NodeId]


class PeerSources:
    """The `peers:` inputs of one submission.

    Args:
        client: A separate connection is made to the same ring.
        directory: Temporary files go there.
        tell: It receives lines for the user.

    Attributes:
        digests: For a job with a chosen id, it identifies the content of each source, by its path.
    """

    def __init__(self, client: Client, directory: str, tell: Callable[[str], Any]) -> None:
        self._client = client
        self._directory = directory
        self._tell = tell
        self._files: dict[str, _File] = {}  # by the path of its source, and by that of its head
        self._paths: dict[str, str] = {}  # on the peer, by the same keys
        self.digests: dict[str, str] = {}

    def expand(
        self, given: str, job: PlannedJob, options: SubmitOptions, remarks: Remarks
    ) -> list[InputSource]:
        """Return the files that ``peers:…`` stands for; otherwise like `inputs.split_planning.expand`.

        Raises:
            InputError: no file matches, or a peer cannot list its files.
            NoPeerReached: a machine is down or does not answer.
        """
        of_steps = [getattr(step.inputs, "split_bytes", 0) for step in job.steps.values()]
        question = ListOwnFiles(
            number=0,
            listing=os.urandom(16).hex(),
            pattern=os.fsencode(_parsed(given)[1]),
            hidden=hidden_in(options),
            first=0,
            split_bytes=min(options["split_bytes"], SAMPLE_SPLIT_BYTES, *filter(None, of_steps)),
            with_digests=bool(options["job_id"]),
        )
        with _ListingClient(self._client.keys, self._client.addresses) as client:
            members = client.ask_members().members
            listings = client.listings(given, chosen(given, members), question)
        check_none_is_absent(given, listings)
        return self.sources(given, listings, remarks)

    def sources(self, given: str, listings: Sequence[Listed], remarks: Remarks) -> list[InputSource]:
        """Return the sources of complete listings, and report the hosts."""
        listings = sorted(listings, key=lambda one: (one.host, one.member.id))
        _add_remarks(listings, remarks)
        files = _distinct(listings)
        asked = sorted({one.host for one in listings})
        if not files:
            raise InputError(f"{shown(given)}: no file matches on {_named(asked)}")
        read = sorted({file.host for file in files})
        size = size_text(sum(file.row.size_bytes for file in files))
        self._tell(f"{shown(given)}: {counted(len(files), 'file')}, {size}, on {_named(read)}")
        if empty := sorted(set(asked) - {one.host for one in listings if one.rows}):
            self._warn(f"{shown(given)}: no file matches on {_named(empty)}")
        return [self._source(file) for file in files]

    def _source(self, file: _File) -> InputSource:
        row = file.row
        path = os.fsdecode(file.row.path)
        identity = Identity(row.size_bytes, row.inode, row.modified_ns, row.changed_ns, row.sample)
        # Cloned machines have equal identities, so the key is numbered.
        key = f"{Identified(identity, str(len(self._files)))}{path}"
        self._files[key] = file
        self.digests[key] = row.digest
        self._paths[key] = str(Identified(identity, path))
        name = f"{file.host}:{path}"
        return InputSource(path=key, name=name, size_bytes=row.size_bytes, splittable=codec_of(path) is None)

    def planned(self, sources: Sequence[InputSource]) -> list[InputSource]:
        """Return the sources with paths at which planning can look at their beginnings."""
        found = []
        for source in sources:
            file = self._files.get(source.path)
            if file is None or not file.row.head or not source.splittable:
                found.append(source)
                continue
            head = os.path.join(self._directory, f"{len(self._files)}{os.path.splitext(source.path)[1][:32]}")
            with open(head, "wb") as written:
                written.write(file.row.head)
            self._files[head] = file
            self._paths[head] = self._paths[source.path]
            found.append(replace(source, path=head))
        return found

    def pinned(self, job: PlannedJob, spec: JobSpec) -> JobSpec:
        """Give the splits of these inputs their real paths and their peers.

        Raises:
            UsageError: the job cannot be divided among machines.
        """

        def of_step(step: StepPlan) -> StepPlan:
            splits = [piece for split in step.splits for piece in self._by_machine(split)]
            if job.steps[step.name].limit and len(splits) > 1:
                raise UsageError("a limit counts the records of one machine: name it, as in peers:HOST:/PATH")
            if len(splits) > MAX_TASKS:
                raise UsageError(f"step {step.name!r} has more than {MAX_TASKS:,} tasks: raise --split-size")
            samples = [piece for split in step.samples for piece in self._by_machine(split)]
            return structs.replace(step, splits=tuple(splits), samples=tuple(samples))

        plan = structs.replace(spec.plan, steps=tuple(map(of_step, spec.plan.steps)))
        return structs.replace(spec, plan=plan)

    def _by_machine(self, split: InputSplit) -> Iterator[InputSplit]:
        """Pin a split. Small files that share it are divided where the machine changes."""

        def peers_of(file: InputFile) -> tuple[NodeId, ...]:
            return tuple(self._files[file.path].peers) if file.path in self._files else ()

        if not any(map(peers_of, split.each)):
            yield split
            return
        quotas = iter(split.quotas)
        for peers, group in groupby(split.each, peers_of):
            files = [structs.replace(one, path=self._paths.get(one.path, one.path)) for one in group]
            first = files[0]
            yield structs.replace(
                split,
                path=first.path,
                name=first.name,
                key=f"{first.name}:{split.start}",
                version=first.version,
                size_bytes=sum(file.size_bytes for file in files),
                files=tuple(files) if split.files else (),
                peers=peers,
                quotas=tuple(islice(quotas, len(files))),
            )

    def _warn(self, line: str) -> None:
        self._tell(f"warning: {line}")


def _parsed(given: str) -> tuple[list[str], str]:
    """Return the hosts that an input names, none for all, and its pattern."""
    hosts = ""
    pattern = given.removeprefix(PEERS)
    if pattern.startswith("//"):  # as in a URL; a host here would be read as a directory
        pattern = pattern[2:] if pattern.startswith("///") else ""
    elif not pattern.startswith(("/", "~")):
        cut = min((at for mark in (":/", ":~") if (at := pattern.find(mark)) > 0), default=0)
        hosts, pattern = pattern[:cut], pattern[cut + 1 :] if cut else ""
    if not pattern or "\0" in pattern:
        raise InputError(f"{shown(given)}: expected a whole path, as in peers:/PATH or peers:HOST,HOST:/PATH")
    return hosts.split(",") if hosts else [], pattern


def chosen(given: str, members: Sequence[Member]) -> list[Member]:
    """Return the members to ask for an input; see the module's table.

    Raises:
        InputError, NoPeerReached: one of them cannot be asked.
    """
    hosts, _ = _parsed(given)
    for host in hosts:
        if not any(host in _names(member) for member in members):
            known = _named(sorted(set(map(_host, members))))
            raise InputError(f"{shown(given)}: the ring has no host {shown(host)!r}, only {known}")
    wanted = [one for one in members if not hosts or _names(one).intersection(hosts)]
    living = [one for one in wanted if one.status.in_ring]
    served = set(map(_machine, living))
    for member in wanted if hosts else ():
        if _machine(member) not in served:
            raise _unreachable(given, member, "is down", living)
    return living


def check_none_is_absent(given: str, listings: Sequence[Listed]) -> None:
    """Raise `NoPeerReached` if some peer expects a machine that the input includes, and that was not read."""
    hosts, _ = _parsed(given)
    here = [listed.member for listed in listings]
    missed = [
        row
        for row in machines.absent((row for listed in listings for row in listed.machines), here)
        if not hosts or {shown(row.host), host_of(row.address)}.intersection(hosts)
    ]
    if missed:
        peers = _named([f"peer {row.node} on {shown(row.host or row.address)}" for row in missed])
        remedy = _naming(given, here, {shown(row.host) for row in missed})
        raise NoPeerReached(
            f"not submitted: {shown(given)}: the files of {peers} would be missing; bring each absent "
            f"machine back, give it up with 'ringreduce forget-absent'{remedy}"
        )


def _unreachable(given: str, member: Member, problem: str, living: Sequence[Member]) -> NoPeerReached:
    others = [one for one in living if _machine(one) != _machine(member)]
    return NoPeerReached(
        f"not submitted: {shown(given)}: {_peer(member)} {problem}, so its files would be missing; "
        f"bring it back{_naming(given, others, {_host(member)})}"
    )


def _naming(given: str, members: Sequence[Member], absent_hosts: set[str]) -> str:
    """Return the advice to read only these members. One that shares an absent host's name goes by address."""
    hosts = {host_of(one.address) if _host(one) in absent_hosts else _host(one) for one in members}
    narrowed = f"{PEERS}{','.join(sorted(hosts))}:{_parsed(given)[1]}"
    return f", or name the other hosts: '{shown(narrowed)}'" if hosts else ""


class _ListingClient(Client):
    topics = frozenset({"own_files"})

    def listings(self, given: str, members: Sequence[Member], question: ListOwnFiles) -> list[Listed]:
        """Ask all members at once, each until it has sent its last page."""
        listings = [Listed(member) for member in members]
        waiting = {listing.member.id: listing for listing in listings}
        began = time.monotonic()
        limit_s = DIGESTS_LIMIT_S if question.with_digests else LISTING_LIMIT_S
        heard_at = dict.fromkeys(waiting, began)
        ask_at = dict.fromkeys(waiting, began)
        pages: dict[int, int] = {}  # by number: an answer to a repeated question is as good as the first
        self.add_addresses(member.address for member in members)  # so that refused connections are noticed
        while waiting:
            now = time.monotonic()
            for node, listed in list(waiting.items()):
                failure = self._failed.pop(listed.member.address, None)
                if (failure and not isinstance(failure, Timeout)) or now - heard_at[node] > PATIENCE_S:
                    listings.remove(waiting.pop(node))
                    if all(_machine(other.member) != _machine(listed.member) for other in listings):
                        raise _unreachable(given, listed.member, "does not answer", members)
                elif now - began > limit_s:
                    raise _unreachable(given, listed.member, "does not finish its listing", members)
                elif now >= ask_at[node]:
                    asked = self._numbered(structs.replace(question, first=len(listed.rows)))
                    pages[asked.number] = asked.first
                    self._send(listed.member.address, asked)
                    ask_at[node] = now + RENEW_S
            for answer in self._arrived(max(0.0, min(map(ask_at.__getitem__, waiting), default=now) - now)):
                if not isinstance(answer, OwnFilesAre) or answer.node not in waiting:
                    continue
                listed = waiting[answer.node]
                heard_at[answer.node] = now = time.monotonic()
                if answer.is_pending:
                    ask_at[answer.node] = now + min(LONGEST_PAUSE_S, FIRST_PAUSE_S + (now - began) / 4)
                elif pages.get(answer.number) == len(listed.rows):
                    listed.rows += answer.rows
                    listed.machines += answer.machines
                    listed.last = answer
                    ask_at[answer.node] = now
                    if answer.problem:
                        raise InputError(
                            f"{shown(given)}: on {answer.host} (peer {answer.node}): {answer.problem}"
                        )
                    if len(listed.rows) >= answer.total:
                        del waiting[answer.node]
        return listings


def _distinct(listings: Sequence[Listed]) -> list[_File]:
    """Return each file once, with the peers that see it at its path, in the order of host and path."""
    files: list[_File] = []
    by_place: dict[bytes, list[_File]] = {}
    for listed in listings:
        node = listed.member.id
        added = []
        for row in listed.rows:
            if row.place not in by_place:
                added.append(_File(listed.host, row, [node]))
            for known in by_place.get(row.place, ()):
                if known.row.path == row.path and node not in known.peers:
                    known.peers.append(node)
        for file in added:  # only now: a pattern may give one peer two names of a file, as it does locally
            by_place.setdefault(file.row.place, []).append(file)
        files += added
    files.sort(key=lambda file: (file.host, file.row.path))
    pairs = pairwise(files)
    ambiguous = {one.host for one, other in pairs if (one.host, one.row.path) == (other.host, other.row.path)}
    for file in files:
        if file.host in ambiguous:  # machines that share a name
            file.host += f"@{file.peers[0]}"
    return sorted(files, key=lambda file: file.host)


def _add_remarks(listings: Sequence[Listed], remarks: Remarks) -> None:
    seen = {(one.host, row) for one in listings if one.last for row in one.last.remarks}
    for host, row in sorted(seen, key=lambda pair: (pair[0], pair[1].kind)):
        if row.kind in Remark.__members__:
            for _ in range(row.count):
                remarks.add(Remark[row.kind], f"{host}:{row.example}")


def _host(member: Member) -> str:
    return shown(environment_rules.host_of(member) or host_of(member.address))


def _machine(member: Member) -> tuple[str, str]:
    return _host(member), host_of(member.address)


def _names(member: Member) -> set[str]:
    """Return the names by which a user may choose a member."""
    return {_host(member), host_of(member.address), member.address, member.id}


def _peer(member: Member) -> str:
    return f"peer {member.id} on {_host(member)}"

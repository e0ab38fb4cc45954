"""The machines that belong to the ring, present or not. A `peers:` input must read them all.

Theory
------
Each peer keeps a row for every member that it has heard of, with or without a data directory. A row is
*expected* until it is *released*:

=================================  ===========================================================================
event                              effect
=================================  ===========================================================================
a peer answers                     its row is expected
it dies, or is shut down           its row stays expected
it is drained                      its row is released, and so are those of its machine's absent peers
an operator forgets the absent     their rows are released
it is no longer in the view        its row is deleted if another peer of its machine answers
=================================  ===========================================================================

A peer may have joined late, or have been off during a drain. So a client gets the rows of all peers, and
believes the latest row of each: the one with the highest incarnation, and among those a released one.
A machine is known by its host name and IP address. An heir to only one of the two does not replace it.

Pure: no clock, socket, file or process.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from typing import Final

from msgspec.structs import replace

from mapreduce.engines.ring.replicas import environment_rules
from membership.bounds import NodeId
from membership.view import Member, View
from p2p.files.absences import is_drained
from p2p.messages.own_files import MachineRow
from p2p.transport.addresses import host_of

MAX_ROWS: Final = 1_024  # beyond so many, released rows are dropped first, and then the oldest

Machines = Mapping[NodeId, MachineRow]


def row_of(member: Member) -> MachineRow:
    """Return what a member's own record says."""
    return MachineRow(
        node=member.id,
        address=member.address,
        host=environment_rules.host_of(member),
        incarnation=member.incarnation,
        is_released=is_drained(member),
    )


def machine_of(row: MachineRow) -> tuple[str, str]:
    """Return what the peers of one machine have in common."""
    return row.host, host_of(row.address) if row.address else ""


def followed(known: Machines, view: View, here: Collection[NodeId]) -> Machines:
    """Return the rows after a change of the members, of which those in `here` answer."""
    rows = dict(known)
    drained = set()
    for member in view:
        row = row_of(member)
        before = known.get(member.id)
        if before is None:
            rows[member.id] = row
            continue
        if member.id not in here:
            row = max(before, row, key=_lateness)
        elif replace(row, incarnation=before.incarnation) == before:
            continue  # each note of a member raises its incarnation, which is not worth a write to disk
        if row.is_released and not before.is_released:
            drained.add(machine_of(row))
        rows[member.id] = row
    served = {machine_of(rows[node]) for node in here}
    for node, row in list(rows.items()):
        if node not in here and machine_of(row) in drained:
            rows[node] = replace(row, is_released=True)
        elif view.get(node) is None and machine_of(row) in served and not row.is_released:
            del rows[node]
    expected_last = sorted(rows.values(), key=lambda row: not row.is_released)
    return {row.node: row for row in expected_last[-MAX_ROWS:]}


def released(known: Machines, here: Collection[NodeId]) -> Machines:
    """Return the rows after an operator has forgotten all peers but those in `here`."""
    return {node: row if node in here else replace(row, is_released=True) for node, row in known.items()}


def absent(rows: Iterable[MachineRow], here: Iterable[Member]) -> list[MachineRow]:
    """Return the expected peers on whose machines nobody answers. `rows` may come from several peers."""
    latest = {row.node: row for row in sorted(rows, key=_lateness)}
    present = {member.id: machine_of(row_of(member)) for member in here}
    served = set(present.values())
    return [
        row
        for node, row in sorted(latest.items())
        if not row.is_released and node not in present and machine_of(row) not in served
    ]


def _lateness(row: MachineRow) -> tuple[int, bool]:
    return row.incarnation, row.is_released

"""The functions of the simulated jobs. They take virtual time, by the speed of their machine."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Iterator, Mapping

from mapreduce import FixedLength, Job
from tools.simulation.peers.kernel import Kernel
from tools.simulation.unlike.rings import Case, Host

KEY_BYTES = 4
LEAST_SLEEP_S = 0.05  # a sleep for each row would take most of a run's CPU time


class Processors:
    """Charges each row to the process that handles it.

    Attributes:
        rows: how many were handled, by stage and machine.
    """

    def __init__(
        self, kernel: Kernel, hosts: Mapping[str, Host], case: Case, rows: int, report: Callable[[], None]
    ) -> None:
        self._report = report
        self.rows: Counter[tuple[str, str]] = Counter()
        self._kernel, self._hosts = kernel, hosts
        self._row_s = {"map": case.map_s / rows, "reduce": case.reduce_s / rows}
        self._owed_s: defaultdict[int, float] = defaultdict(float)

    def compute(self, stage: str) -> None:
        """Take the time of one row."""
        process = self._kernel.current
        assert process is not None
        self.rows[stage, process.host.name] += 1
        self._owed_s[id(process)] += self._row_s[stage] / self._hosts[process.host.name].speed
        if self._owed_s[id(process)] >= LEAST_SLEEP_S:
            self._kernel.sleep(self._owed_s.pop(id(process)))
            self._report()


processors: Processors | None = None  # of the current run; the functions below travel by name


def keyed(row: bytes) -> Iterator[tuple[bytes, bytes]]:
    """Cut a row into its key and the rest."""
    assert processors is not None
    processors.compute("map")
    yield row[:KEY_BYTES], row[KEY_BYTES:]


def each(key: bytes, values: Iterator[bytes]) -> Iterator[tuple[bytes, bytes]]:
    """Emit a key's rows."""
    assert processors is not None
    for value in values:
        processors.compute("reduce")
        yield key, value


def only_keys(key: bytes, values: Iterator[bytes]) -> Iterator[tuple[bytes, bytes]]:
    """Emit a key once for each of its rows."""
    for _ in each(key, values):
        yield key, b""


def by_range(key: bytes, partitions: int) -> int:
    """Return a key's partition. Keys are evenly spaced, so no sample is needed."""
    return int.from_bytes(key, "big") * partitions >> 8 * KEY_BYTES


def job_of(case: Case) -> Job:
    """Return a case's job."""
    reader = FixedLength(case.row_bytes)
    if not case.partitions:
        return Job(mapper=keyed, reader=reader)
    reducer = only_keys if case.writes_only_keys else each
    return Job(mapper=keyed, reducer=reducer, reader=reader, partitioner=by_range, partitions=case.partitions)

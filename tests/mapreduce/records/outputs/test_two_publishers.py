"""However the requests of two publishers interleave, `_SUCCESS` stays only beside the files of one job."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from itertools import count
from pathlib import Path
from threading import Semaphore, Thread

import pytest

from mapreduce.errors import EnvironmentFailed, InputError, OutputError
from mapreduce.records.inputs.remarks import refuse_half_published
from mapreduce.records.outputs.remote_outputs import RemoteOutput
from mapreduce.records.outputs.staging import FOLDER

# Parts have one size, so that only the protocol can tell whose they are.
PARTS = {"old": 2, "one": 3, "two": 2, "new": 1}
OUTPUTS = {
    job: {"_SUCCESS": b"", **{f"part-{part:05}": job.encode() for part in range(parts)}}
    for job, parts in PARTS.items()
}
KINDS = {"direct": {}, "staged": {"always_stages": True}, "overwrite": {"overwrite": True}}


class Publisher:
    """A job with its view of a shared storage. It stalls before a chosen request."""

    address = shown = "out"

    def __init__(self, files: dict[str, bytes], job: str, kind: str, directory: Path) -> None:
        self.files, self.job, self.left = files, job, -1
        self.has_ended = self.has_succeeded = False
        self._output = RemoteOutput(self, temp_dir=directory, **KINDS[kind])  # type: ignore[arg-type]
        self._go, self._stopped = Semaphore(0), Semaphore(0)
        Thread(target=self._publish, daemon=True).start()

    def advance(self, requests: int = -1) -> None:
        if not self.has_ended:
            self.left = requests
            self._go.release()
            self._stopped.acquire()

    def _publish(self) -> None:
        self._go.acquire()
        try:
            self._output.prepare()
            for part in range(PARTS[self.job]):
                Path(self._output.attempt_path(part, 0)).write_text(self.job)
                self._output.commit(part, 0)
            self._output.finish()
            self.has_succeeded = True
        except (OutputError, EnvironmentFailed):
            self._output.abort()
        finally:
            self.has_ended = True
            self._stopped.release()

    def _request(self) -> None:
        if self.left == 0:
            self._stopped.release()
            self._go.acquire()
        self.left -= 1

    def sizes(self, folder: str = "") -> dict[str, int]:
        self._request()
        prefix = folder and f"{folder}/"
        below = {name[len(prefix) :]: data for name, data in self.files.items() if name.startswith(prefix)}
        return {name.partition("/")[0]: FOLDER if "/" in name else len(data) for name, data in below.items()}

    def make(self, folder: str = "") -> None:
        pass

    def read(self, name: str) -> bytes | None:
        self._request()
        return self.files.get(name)

    def write(self, name: str, data: bytes) -> None:
        self._request()
        self.files[name] = data

    def upload(self, sources: Mapping[str, str]) -> None:
        for name, path in sources.items():
            self.write(name, Path(path).read_bytes())

    def move(self, sources: Mapping[str, str]) -> None:
        for name, source in sources.items():
            if (data := self.files.get(source)) is None:
                raise FileNotFoundError(source)
            self.write(name, data)  # it may land after its source is gone

    def remove(self, names: Iterable[str]) -> None:
        for name in names:
            self._request()
            self.files.pop(name, None)

    def remove_folder(self, folder: str) -> None:
        self.remove([name for name in self.files if name.startswith(f"{folder}/")])


def visible(files: dict[str, bytes]) -> dict[str, bytes]:
    return {name: data for name, data in files.items() if not name.startswith("_temporary")}


def race(
    first: str, second: str, turns: Iterable[int], directory: Path
) -> tuple[dict[str, bytes], list[bool]]:
    """Let two jobs take turns of so many requests, then end; return the files, and which turns ended one."""
    files = dict(OUTPUTS["old"]) if first == "overwrite" else {}
    jobs = [Publisher(files, "one", first, directory), Publisher(files, "two", second, directory)]
    ended = []
    for turn, requests in enumerate([*turns, -1, -1]):
        jobs[turn % 2].advance(requests)
        ended.append(jobs[turn % 2].has_ended)
    if "_SUCCESS" in files:
        assert visible(files) in OUTPUTS.values(), turns
        assert visible(files) != OUTPUTS["old"] or not any(job.has_succeeded for job in jobs), turns
    elif visible(files):
        with pytest.raises(InputError, match="is incomplete"):
            refuse_half_published([f"out/{name}" for name in files])
    return files, ended


PAIRS = [
    *((kind, "overwrite") for kind in KINDS),
    *(("direct", "direct"), ("staged", "staged"), ("direct", "staged")),
]


@pytest.mark.slow
@pytest.mark.parametrize(("first", "second"), PAIRS)
def test_a_job_that_stalls_while_another_publishes_leaves_no_mix(
    first: str, second: str, tmp_path: Path
) -> None:
    for requests in count():
        files, ended = race(first, second, [requests, -1], tmp_path)
        Publisher(files, "new", "overwrite", tmp_path).advance()
        assert files == OUTPUTS["new"]
        if ended[0]:
            break


@pytest.mark.slow
@pytest.mark.parametrize(("first", "second"), PAIRS)
def test_two_jobs_that_both_stall_leave_no_mix(first: str, second: str, tmp_path: Path) -> None:
    for requests in count():
        for others in count():
            if (ended := race(first, second, [requests, others], tmp_path)[1])[1]:
                break
        if ended[0]:
            break

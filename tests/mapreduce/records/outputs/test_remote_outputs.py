"""A remote output is whole or marked as incomplete, wherever its publisher is killed."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from itertools import count
from pathlib import Path
from threading import Event
from typing import Any

import fsspec
import pytest

from mapreduce.errors import EnvironmentFailed, InputError, OutputError
from mapreduce.records.inputs.remarks import JOURNAL
from mapreduce.records.inputs.split_planning import expand
from mapreduce.records.outputs.remote_outputs import RemoteOutput
from mapreduce.records.outputs.staging import stage
from mapreduce.records.outputs.url_outputs import UrlStorage
from tests.mapreduce.records.inputs.test_remote_kinds import bucket as bucket  # noqa: PLC0414 - a fixture

URL = "memory://store/out"
OLD = {"_SUCCESS": b"", "part-00000": b"old 0", "part-00001": b"old 1", "part-00002": b"old 2"}
NEW = {"_SUCCESS": b"", "part-00000": b"new 0", "part-00001": b"new 1"}


class Killed(BaseException):
    pass


class Dying(UrlStorage):
    """Changes one file at a time, and dies after so many. With `copies` it moves as an object store does."""

    def __init__(self, changes: int, *, copies: bool) -> None:
        super().__init__(URL)
        self.left, self.copies = changes, copies

    def live(self) -> None:
        self.left -= 1
        if self.left < 0:
            raise Killed

    def write(self, name: str, data: bytes) -> None:
        self.live()
        super().write(name, data)

    def move(self, sources: Any) -> None:
        for name, source in sources.items():
            self.live()
            if (data := self.read(source)) is None:
                raise FileNotFoundError(source)
            super().write(name, data)
            if not self.copies:
                super().remove([source])

    def remove(self, names: Any) -> None:
        for name in names:
            self.live()
            super().remove([name])


@pytest.fixture(autouse=True)
def store() -> Iterator[Any]:
    system = fsspec.filesystem("memory")
    system.store.clear()
    yield system
    system.store.clear()
    system.pseudo_dirs[:] = [""]


def visible(url: str = URL) -> dict[str, bytes | None]:
    storage = UrlStorage(url)
    return {name: storage.read(name) for name in storage.sizes() if not name.startswith("_temporary")}


def fill(files: dict[str, bytes], url: str = URL) -> None:
    for name, data in files.items():
        UrlStorage(url).write(name, data)


def staged(output: RemoteOutput, directory: Path) -> RemoteOutput:
    """Stage a losing and a winning attempt of part 0 as a worker would, and write part 1 locally."""
    output.prepare()
    staging = output.staging()
    assert staging is not None
    for attempt, data in enumerate((b"loser", b"new 0")):
        (directory / "part").write_bytes(data)
        part = stage(UrlStorage(staging.output), staging, str(directory / "part"), f"by-{attempt}")
        output.adopt(0, attempt, part)
    Path(output.attempt_path(1, 1)).write_bytes(b"new 1")
    assert [output.commit(0, 1), output.commit(0, 0), output.commit(1, 1)] == [True, False, True]
    return output


@pytest.mark.parametrize("copies", [False, True])
@pytest.mark.parametrize("old", [{}, OLD], ids=["new", "replaced"])
def test_a_kill_at_any_request_leaves_one_whole_output(
    store: Any, tmp_path: Path, old: dict[str, bytes], copies: bool
) -> None:
    seen = []
    for changes in count():
        store.store.clear()
        store.pseudo_dirs[:] = [""]
        fill(old)
        storage = Dying(changes, copies=copies)
        output = RemoteOutput(storage, overwrite=bool(old))
        with suppress(Killed):
            staged(output, tmp_path).finish()
        output._let_go()
        found = visible()
        if found not in (old, NEW):
            assert "_SUCCESS" not in found
            assert found.keys() >= (old.keys() & NEW.keys()) - {"_SUCCESS"}, "a reused name was removed"
            with pytest.raises(InputError, match="is incomplete"):
                expand([URL])
        RemoteOutput(UrlStorage(URL), overwrite=True).check()
        seen.append([old, NEW].index(visible()))
        if storage.left >= 0:
            break
    assert seen == sorted(seen)
    assert set(seen) == {0, 1}
    assert len(store.store) == len(NEW)


def test_a_failed_job_leaves_the_old_output_and_nothing_else(store: Any, tmp_path: Path) -> None:
    fill(OLD)
    staged(RemoteOutput(UrlStorage(URL), overwrite=True), tmp_path).abort()
    assert (visible(), len(store.store)) == (OLD, len(OLD))


def test_the_parts_of_a_killed_upload_stay_replaceable() -> None:
    fill({"_temporary": b"", "part-00000": b"half"})
    for _ in range(2):
        output = RemoteOutput(UrlStorage(URL), overwrite=True)
        output.prepare()
        output.abort()


def test_a_staged_part_that_is_cut_short_replaces_nothing(store: Any, tmp_path: Path) -> None:
    fill(OLD)
    output = staged(RemoteOutput(UrlStorage(URL), overwrite=True), tmp_path)
    store.pipe(next(path for path in store.store if path.endswith("by-1")), b"new")
    with pytest.raises(EnvironmentFailed, match="cut short"):
        output.finish()
    output.abort()
    assert visible() == OLD


def written(output: RemoteOutput) -> RemoteOutput:
    """Write the parts of `NEW` locally."""
    output.prepare()
    for part in range(2):
        Path(output.attempt_path(part, 0)).write_text(f"new {part}")
        output.commit(part, 0)
    return output


@pytest.mark.parametrize("always_stages", [False, True])
@pytest.mark.parametrize("name", [".DS_Store", "_metadata", "logs/task-1", "notes"])
def test_another_file_or_a_folder_that_appears_during_a_job_stays(name: str, always_stages: bool) -> None:
    output = written(RemoteOutput(UrlStorage(URL), always_stages=always_stages))
    fill({name: b"other"})
    output.finish()
    assert {one: UrlStorage(URL).read(one) for one in (*NEW, name)} == {**NEW, name: b"other"}


@pytest.mark.parametrize("always_stages", [False, True])
def test_another_part_that_appears_during_a_job_is_named(always_stages: bool) -> None:
    output = written(RemoteOutput(UrlStorage(URL), always_stages=always_stages))
    fill({"part-00007": b"other"})
    with pytest.raises(OutputError, match="has written part-00007 here meanwhile"):
        output.finish()
    output.abort()
    assert visible() == {"part-00007": b"other"}


def test_an_upload_that_is_cut_short_is_not_blamed_on_another_job(store: Any) -> None:
    class Cutting(UrlStorage):
        def upload(self, sources: Any) -> None:
            fill(dict.fromkeys(sources, b"new"))

    output = written(RemoteOutput(Cutting(URL)))
    with pytest.raises(EnvironmentFailed, match="cut short"):
        output.finish()
    output.abort()
    assert not store.store


def test_of_two_jobs_that_overwrite_the_earlier_fails(store: Any, tmp_path: Path) -> None:
    fill(OLD)
    first, second = (staged(RemoteOutput(UrlStorage(URL), overwrite=True), tmp_path) for _ in range(2))
    with pytest.raises(OutputError, match="another job has taken"):
        first.finish()
    first.abort()
    second.finish()
    assert (visible(), len(store.store)) == (NEW, len(NEW))


@pytest.mark.parametrize(
    ("files", "reason"),
    [
        ({"part-00000": b""}, "no job has written this directory"),
        ({**OLD, "notes": b""}, "contains notes"),
        ({**OLD, "part-00009/x": b""}, "contains part-00009"),
        ({JOURNAL: b'{"version": 1, "folder": "f", "old": ["../x"], "files": {}}'}, "is damaged"),
    ],
)
def test_only_a_jobs_files_are_replaced(files: dict[str, bytes], reason: str) -> None:
    fill(files)
    with pytest.raises(OutputError, match=reason):
        RemoteOutput(UrlStorage(URL), overwrite=True).check()


@pytest.mark.slow
def test_s3_copies_staged_parts_itself_and_success_is_written_last(bucket: Any, tmp_path: Path) -> None:
    url = "s3://bkt/out"
    fill(OLD, url)
    output = staged(RemoteOutput(UrlStorage(url), overwrite=True), tmp_path)
    assert visible(url) == OLD
    bucket.asked.clear()
    output.finish()
    assert not any(request.startswith("GET") and "/by-" in request for request in bucket.asked)
    assert [request for request in bucket.asked if request.startswith("PUT")][-1].endswith("/_SUCCESS")
    assert (visible(url), len(bucket.objects)) == (NEW, len(NEW) + 1)


@pytest.mark.slow
def test_without_the_right_to_delete_nothing_is_staged(bucket: Any) -> None:
    bucket.failures["DELETE"] = (99, 403, "AccessDenied")
    output = RemoteOutput(UrlStorage("s3://bkt/out"))
    output.prepare()
    assert output.staging() is None
    output.finish()
    assert sorted(bucket.objects) == ["bkt", "bkt/out/_SUCCESS", "bkt/out/_temporary"]


def test_the_marker_of_a_trial_that_could_not_delete_it_admits_one_job() -> None:
    class Keeping(UrlStorage):
        def remove(self, names: Any) -> None:
            for name in names:
                raise PermissionError(name)

    trial, job, second = (RemoteOutput(Keeping(URL)) for _ in range(3))
    trial.prepare()
    trial.abort()
    job.prepare()
    with pytest.raises(OutputError, match="another job writes here"):
        second.prepare()
    job.finish()
    assert visible() == {"_SUCCESS": b""}


class Interrupted(Dying):
    """Lets another job act once, after so many changes."""

    def __init__(self, changes: int, act: Callable[[], None], *, copies: bool) -> None:
        super().__init__(changes, copies=copies)
        self.act = act

    def live(self) -> None:
        self.left -= 1
        if self.left == -1:
            self.act()


@pytest.mark.parametrize("copies", [False, True])
def test_a_publisher_fails_if_a_starting_job_has_begun_to_repeat_its_steps(
    tmp_path: Path, copies: bool
) -> None:
    """The second job has listed the staged files, and removes the old names when the first has ended."""
    has_listed, has_ended = Event(), Event()

    class Second(Dying):
        def remove(self, names: Any) -> None:
            if "part-00002" in names:
                has_listed.set()
                has_ended.wait()
            super().remove(names)

    class First(Dying):
        def move(self, sources: Any) -> None:
            if "part-00000" in sources:
                second = threads.submit(RemoteOutput(Second(99, copies=copies), overwrite=True).check)
                second.add_done_callback(lambda _: has_listed.set())
                has_listed.wait()
            super().move(sources)

    fill(OLD)
    with ThreadPoolExecutor(1) as threads:
        first = staged(RemoteOutput(First(99, copies=copies), overwrite=True), tmp_path)
        try:
            with pytest.raises(OutputError, match="another job has taken"):
                first.finish()
        finally:
            first.abort()
            has_ended.set()
    assert visible() == NEW or "_SUCCESS" not in visible()


@pytest.mark.parametrize("copies", [False, True])
@pytest.mark.parametrize("old", [{}, OLD], ids=["new", "replaced"])
def test_a_job_that_starts_and_fails_during_a_publication_leaves_no_false_success(
    store: Any, tmp_path: Path, old: dict[str, bytes], copies: bool
) -> None:
    def start_and_fail() -> None:
        second = RemoteOutput(UrlStorage(URL), overwrite=True)
        second.prepare()
        second.abort()

    for changes in range(12):
        store.store.clear()
        store.pseudo_dirs[:] = [""]
        fill(old)
        storage = Interrupted(99, start_and_fail, copies=copies)
        first = staged(RemoteOutput(storage, overwrite=bool(old)), tmp_path)
        storage.left = changes
        try:
            first.finish()
        except (OutputError, EnvironmentFailed):
            first.abort()
            assert visible() in (old, NEW) or "_SUCCESS" not in visible()
        else:
            assert visible() == NEW


def refuses_half_an_output(url: str) -> None:
    fill({JOURNAL: b"{}", "part-00000": b"half"}, url)
    for given in (url, f"{url}/*", f"{url}/part-*", f"{url}*/part-00000", f"{url}/**/part-*"):
        with pytest.raises(InputError, match="is incomplete"):
            expand([given])
    fill({"_SUCCESS": b""}, url)
    assert len(expand([f"{url}/part-*"])) == 1


def test_no_pattern_reads_half_an_output() -> None:
    refuses_half_an_output(URL)


@pytest.mark.slow
def test_no_pattern_reads_half_an_output_on_s3(bucket: Any) -> None:
    refuses_half_an_output("s3://bkt/out")

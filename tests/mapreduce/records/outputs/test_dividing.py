"""Workers divide the parts that are staged at a URL, and folders there are published whole."""

from __future__ import annotations

from contextlib import suppress
from itertools import count
from pathlib import Path
from typing import Any

import pytest
import ringreduce as rr

from mapreduce.engines.finishing_jobs import FinishingJobs
from mapreduce.errors import EnvironmentFailed
from mapreduce.records.outputs import file_plans, finishing
from mapreduce.records.outputs.destinations import destination_of, styled
from mapreduce.records.outputs.dividing import DividedOutput
from mapreduce.records.outputs.finishing import WaitingParts
from mapreduce.records.outputs.part_writing import write_part
from mapreduce.records.outputs.publishing import Output
from mapreduce.records.outputs.remote_outputs import RemoteOutput
from mapreduce.records.outputs.sections import frames_in
from mapreduce.records.outputs.staging import stage
from mapreduce.records.outputs.styles import Style, style_of
from mapreduce.records.outputs.url_outputs import UrlStorage
from tests.mapreduce.extensions.backends.test_direct_parts import files_at
from tests.mapreduce.records.outputs.test_finishing import inline
from tests.mapreduce.records.outputs.test_remote_outputs import URL, Dying, Killed
from tests.mapreduce.records.outputs.test_remote_outputs import store as store  # noqa: PLC0414 - a fixture

FOLDERS = style_of("objects+in-folders")


def filled(output: Output, style: Style, *parts: str) -> Output:
    """Each letter gives a row. The first part stays on this machine."""
    output.prepare()
    for part, letters in enumerate(parts):
        with open(output.attempt_path(part, 1), "wb") as file:
            write_part(str(style), file, [(f"k={letter}", letters) for letter in letters])
        if part and (staging := output.staging()):
            output.adopt(part, 1, stage(UrlStorage(URL), staging, file.name, f"staged-{part}"))
            Path(file.name).unlink()
        output.commit(part, 1)
    return output


def visible() -> dict[str, bytes]:
    return {name: data for name, data in files_at(URL).items() if not name.startswith("_temporary")}


@pytest.mark.slow
@pytest.mark.parametrize("style", [FOLDERS, style_of("text+gzip+by-key")], ids=str)
def test_workers_write_the_same_files_even_if_their_tasks_run_twice(
    style: Style, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    parts = ("ab", "cba", "", "ca")
    filled(destination_of(tmp_path, style), style, *parts).finish()
    reads = [(UrlStorage, "download", UrlStorage.download), (file_plans, "frames_in", frames_in)]

    def twice(*job: Any, **options: Any) -> Any:
        with monkeypatch.context() as patch:
            for owner, name, read in reads:
                patch.setattr(owner, name, read)
            inline(*job, **options).close()
            return inline(*job, **options)

    for owner, name, _ in reads:
        monkeypatch.setattr(owner, name, lambda *_: pytest.fail("rows came to the publisher"))
    monkeypatch.setattr(finishing, "FEW_BYTES", 0)
    monkeypatch.setattr(file_plans, "BATCH_BYTES", 1)
    workers = FinishingJobs(twice, {"on_message": pytest.fail})
    filled(destination_of(URL, style, workers=workers), style, *parts).finish()
    assert files_at(URL) == files_at(str(tmp_path))


def test_a_staged_value_that_does_not_fit_widens_the_tables_column(monkeypatch: pytest.MonkeyPatch) -> None:
    pa = pytest.importorskip("pyarrow")

    def commit(output: DividedOutput, part: int, attempt: int) -> bool:
        """Stage the part first, as a peer does."""
        staging = WaitingParts.staging(output)
        assert staging is not None
        path = output.attempt_path(part, attempt)
        output.adopt(part, attempt, stage(UrlStorage(output.path), staging, path, f"staged-{part}"))
        return WaitingParts.commit(output, part, attempt)

    narrow = pa.table({"day": [1], "v": pa.array([0.5], pa.float32())})
    with rr.session(inline=True):
        rr.items([{"n": 0}]).map_tables(lambda _: narrow).write_parquet(URL, partition_by="day")
        monkeypatch.setattr(DividedOutput, "commit", commit)
        rr.items([{"day": 1, "v": 0.1}]).write_parquet(URL, partition_by="day", replace_partitions=True)
        assert rr.read_parquet(URL).collect() == [{"v": 0.1, "day": 1}]


@pytest.mark.slow
@pytest.mark.parametrize("copies", [False, True])
def test_a_kill_at_any_request_leaves_all_folders_of_one_job(
    store: Any, tmp_path: Path, copies: bool
) -> None:
    filled(destination_of(tmp_path, FOLDERS), FOLDERS, "bc").finish()
    new = files_at(str(tmp_path))
    for changes in count():
        store.store.clear()
        filled(destination_of(URL, FOLDERS, overwrite=True), FOLDERS, "ab").finish()
        old = visible()
        storage = Dying(changes, copies=copies)
        dying = RemoteOutput(storage, overwrite=True)
        with suppress(Killed):
            filled(styled(dying, FOLDERS), FOLDERS, "bc").finish()
        dying._let_go()
        assert "_SUCCESS" not in visible() or visible() in (old, new)
        destination_of(URL, FOLDERS, overwrite=True).check()
        assert visible() in (old, new)
        if storage.left >= 0:
            break
    assert files_at(URL) == new


def test_no_damaged_byte_reaches_the_output(tmp_path: Path) -> None:
    filled(destination_of(tmp_path / "right", FOLDERS), FOLDERS, "ab").finish()
    for at in count():
        output = filled(destination_of(tmp_path / "out", FOLDERS), FOLDERS, "ab")
        part = Path(output.attempt_path(0, 1))
        data = bytearray(part.read_bytes())
        if at == len(data):
            break
        data[at] ^= 1
        part.write_bytes(data)
        with suppress(EnvironmentFailed):
            output.finish()
            assert files_at(output.path) == files_at(str(tmp_path / "right"))
        output.abort()

"""A ring writes the folders of `partition_by` with the bytes of one process, wherever they go."""

from __future__ import annotations

import io
import os
import signal
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest
import ringreduce as rr
from ringreduce import LocalSwarm

from mapreduce.errors import EnvironmentFailed, OutputError
from mapreduce.records.outputs import file_plans, finishing
from mapreduce.records.outputs.url_outputs import UrlStorage
from p2p.client.receiving import direct_outputs
from p2p.files import outputs
from tests.mapreduce.extensions.backends.test_direct_parts import files_at
from tests.mapreduce.records.inputs.s3_server import Store
from tests.mapreduce.records.inputs.test_remote_kinds import bucket as bucket  # noqa: PLC0414 - a fixture
from tests.p2p.client.test_direct_outputs import on_ring
from tests.p2p.client.test_uploaded_parts import URL, keys, stored
from tests.p2p.client.test_uploaded_parts import ring as ring  # noqa: PLC0414 - a fixture

pytestmark = pytest.mark.slow

ODD = ("a", None, "../%41 é?#+", "\u202e", "a")


def days(*values: Any) -> Any:
    return rr.items([{"day": day, "n": n} for n, day in enumerate(values)], per_task=2)


@pytest.fixture
def right(tmp_path: Path) -> dict[str, bytes]:
    pytest.importorskip("pyarrow")
    with rr.session(inline=True):
        days(*ODD).write_parquet(tmp_path / "right", partition_by="day")
    return files_at(str(tmp_path / "right"))


def test_a_directory_and_the_ring_get_the_same_files(ring: LocalSwarm, tmp_path: Path, right: Any) -> None:
    with rr.session(on=ring):
        days(*ODD).write_parquet("ring:same", partition_by="day")
        rr.read_parquet("ring:same/").write_parquet(tmp_path / "out", partition_by="day")
    assert on_ring(ring, "same/") == files_at(str(tmp_path / "out")) == right


def test_peers_write_the_files_at_a_url(
    ring: LocalSwarm, bucket: Store, right: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(finishing, "FEW_BYTES", 0)
    for owner, name in ((UrlStorage, "download"), (file_plans, "frames_in")):
        monkeypatch.setattr(owner, name, lambda *_: pytest.fail("rows came to the client"))
    with rr.session(on=ring, env=keys(bucket), url_only=True):
        rr.items([("a", 1), ("b", 2), ("a", 3)]).write(URL, by_key=True)
        assert stored(bucket)["a"] == b"1\n3\n"
        days("old", "a").write_csv(URL, partition_by="day", overwrite=True)
        days(1).write_json(f"{URL}/day=a", overwrite=True)
        days(*ODD).write_parquet(URL, partition_by="day", overwrite=True)
    assert stored(bucket) == right


def test_peers_tell_whether_a_day_at_a_url_keeps_its_types(
    ring: LocalSwarm, bucket: Store, monkeypatch: pytest.MonkeyPatch
) -> None:
    np, pq = pytest.importorskip("numpy"), pytest.importorskip("pyarrow.parquet")
    monkeypatch.setattr(finishing, "FEW_BYTES", 0)
    monkeypatch.setattr(file_plans, "frames_in", lambda *_: pytest.fail("rows came to the client"))
    with rr.session(on=ring, env=keys(bucket), url_only=True):
        for a, b in (np.ones(1, np.float32),) * 2, ([0.5], [0.1]):
            rr.items([{"day": 1, "a": a, "b": b}]).write_parquet(
                URL, partition_by="day", replace_partitions=True
            )
    schema = pq.read_schema(io.BytesIO(stored(bucket)["day=1/part-00000.by-int.parquet"]))
    assert [field.type.value_type for field in schema] == ["float", "double"]


def test_folders_on_the_ring_are_replaced_added_and_removed(ring: LocalSwarm) -> None:
    with rr.session(on=ring):
        days(1, 2, 3, 4).write_json("ring:t", partition_by="day")
        with pytest.raises(OutputError, match="not empty"):
            rr.items([{"n": 7}]).write_json("ring:t/day=2")
        rr.items([{"n": 7}]).write_json("ring:t/day=2", overwrite=True)
        rr.items([{"n": 8}]).write_json("ring:t/day=5")
        ring.rm("t/day=3/")
        ring.rm("t/day=4/part-00000.by-int")
        rows = rr.read_json("ring:t/")
        assert [(row["day"], row["n"]) for row in rows.collect()] == [(1, 0), (2, 7), (5, 8)]
        rows.filter(lambda row: row["day"] == 2).write_json("ring:t", partition_by="day", overwrite=True)
        assert on_ring(ring, "t/").keys() == {"_SUCCESS", "day=2/part-00000.by-int"}
        ring.put(__file__, "t/day=2/mine")
        for name in ("ring:t", "ring:t/day=2"):
            with pytest.raises(OutputError, match="mine"):
                days(1).write_json(name, overwrite=True)


def test_the_client_publishes_what_no_peer_can_even_without_one_entry(
    ring: LocalSwarm, right: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    def refuse(*_: object) -> None:
        raise EnvironmentFailed("no pyarrow")

    with rr.session(on=ring):
        days("old", "a").write_parquet("ring:many", partition_by="day")
        with monkeypatch.context() as patch:
            patch.setattr(direct_outputs, "_publish_on_peer", refuse)
            patch.setattr(direct_outputs, "promised_output", lambda *_, **__: None)
            patch.setattr(outputs, "MAX_LIST_BYTES", 0)
            days(*ODD).write_parquet("ring:many", partition_by="day", overwrite=True)
        assert on_ring(ring, "many/") == right
        days(1).write_json("ring:many", partition_by="day", overwrite=True)
    assert on_ring(ring, "many/").keys() == {"_SUCCESS", "day=1/part-00000.by-int"}


@pytest.mark.parametrize("is_on_ring", [False, True])
def test_a_killed_peer_changes_no_byte(tmp_path: Path, right: Any, is_on_ring: bool) -> None:
    with LocalSwarm(peers=3, slots=1) as peers, rr.session(on=peers):
        victim = peers.local.peers[0].process
        pid = victim.pid

        def kill_once(row: dict[str, Any]) -> dict[str, Any]:
            if row["n"] == 3:
                with suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGKILL)
            return row

        output = "ring:out" if is_on_ring else str(tmp_path / "out")
        days(*ODD).map(kill_once).write_parquet(output, partition_by="day")
        assert victim.wait(timeout=10) == -signal.SIGKILL
        assert (on_ring(peers, "out/") if is_on_ring else files_at(output)) == right


def test_no_job_on_a_ring_drops_a_folder_column_in_place(ring: LocalSwarm, tmp_path: Path) -> None:
    for output in ("ring:guarded", str(tmp_path / "out")):
        with rr.session(on=ring):
            days(1).write_json(output, partition_by="day")
            with pytest.raises(OutputError, match="would lose the column"):
                rr.read(output).write(output, overwrite=True)
        with pytest.raises(OutputError, match="would lose the column"):
            rr.Job(mapper=lambda line: [(None, line)]).run(output, on=ring, output=output, overwrite=True)


def test_an_empty_output_on_the_ring_is_replaced_with_its_added_days(ring: LocalSwarm) -> None:
    with rr.session(on=ring):
        days(1).filter(lambda _: False).write_json("ring:empty", partition_by="day")
        rr.items([{"n": 7}]).write_json("ring:empty/day=1")
        assert rr.read_json("ring:empty").collect() == [{"n": 7, "day": 1}]
        days(2).write_json("ring:empty", partition_by="day", overwrite=True)
    assert on_ring(ring, "empty/").keys() == {"_SUCCESS", "day=2/part-00000.by-int"}

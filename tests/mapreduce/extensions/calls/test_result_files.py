"""Arrays in results pass through a file, and nothing but the speed shows it."""

from __future__ import annotations

import os
import pickle
from pathlib import Path
from typing import Any

import pytest
from ringreduce import Executor

from mapreduce.errors import EnvironmentFailed, TaskFailed
from mapreduce.extensions.calls.direct import result_files
from mapreduce.extensions.calls.direct.result_files import ResultFile, open_result
from mapreduce.extensions.calls.pickle_pieces import LARGE_BYTES

numpy = pytest.importorskip("numpy")
LENGTH = LARGE_BYTES // 8


def report_of(path: Path, *results: object) -> bytes:
    file = ResultFile(str(path))
    return pickle.dumps([file.pickle_of(result) for result in results], protocol=5)


def results_in(report: bytes) -> list[Any]:
    return [open_result(value) for value in pickle.loads(report)]


def test_arrays_keep_their_layout_and_need_neither_the_file_nor_each_other(tmp_path: Path) -> None:
    columns = numpy.arange(LENGTH).reshape(8, -1).T
    frozen = numpy.frombuffer(b"\1" * LARGE_BYTES)
    report = report_of(tmp_path / "file", columns, None, [columns, numpy.ones(3), frozen])
    assert len(report) < 2_000
    first, nothing, (second, small, still_frozen) = results_in(report)
    (tmp_path / "file").write_bytes(b"")
    first += 1
    assert (first == columns + 1).all()
    assert (second == columns).all()
    assert (still_frozen == frozen).all()
    assert (nothing, small.sum()) == (None, 3)
    assert second.flags.f_contiguous
    assert not still_frozen.flags.writeable


def test_a_result_that_is_pickled_twice_gets_its_own_arrays(tmp_path: Path) -> None:
    result = numpy.full(LENGTH, 1), lambda: 2, numpy.full(LENGTH, 3)
    ((before, function, after),) = results_in(report_of(tmp_path / "file", result))
    assert (before[-1], function(), after[-1]) == (1, 2, 3)


def test_a_nearly_full_disk_gets_no_file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(result_files, "MIN_FREE_BYTES", 1 << 70)
    assert results_in(report_of(tmp_path / "file", numpy.ones(LENGTH)))[0].sum() == LENGTH
    assert not list(tmp_path.iterdir())


def test_an_array_that_cannot_be_written_stays_in_the_pickle(tmp_path: Path) -> None:
    assert results_in(report_of(tmp_path, numpy.ones(LENGTH)))[0].sum() == LENGTH


def test_a_truncated_file_fails_only_the_call_that_it_concerns(tmp_path: Path) -> None:
    report = report_of(tmp_path / "file", numpy.ones(LENGTH), numpy.ones(LENGTH))
    os.truncate(tmp_path / "file", 2 * LARGE_BYTES - 1)
    whole, truncated = pickle.loads(report)
    assert open_result(whole).sum() == LENGTH
    with pytest.raises(EnvironmentFailed, match="truncated"):
        open_result(truncated)


@pytest.mark.slow
def test_no_file_outlasts_its_batch_even_if_the_worker_dies(tmp_path: Path) -> None:
    class Fatal:
        def __reduce__(self) -> Any:
            os._exit(40 + len(list(tmp_path.rglob("results-*"))))

    with Executor(1, on="local", temp_dir=tmp_path) as executor:
        assert executor.submit(numpy.ones, LENGTH).result().sum() == LENGTH
        with pytest.raises(TaskFailed, match="code 41"):
            executor.submit(lambda: (numpy.ones(LENGTH), Fatal())).result()
        assert not list(tmp_path.rglob("results-*"))


@pytest.mark.parametrize("kind", [bytes, bytearray])
def test_a_class_that_pickles_an_arrays_buffer_gets_the_usual_type(tmp_path: Path, kind: type) -> None:
    class Wrapper:
        def __reduce__(self) -> Any:
            return type, (pickle.PickleBuffer(numpy.frombuffer(kind(LARGE_BYTES))),)

    assert results_in(report_of(tmp_path / "file", Wrapper())) == [kind]

"""A client answers the requests of peers for a job's archives."""

from __future__ import annotations

from contextlib import nullcontext
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest

from mapreduce.errors import EnvironmentFailed
from mapreduce.packing.specs.spec import JobCode, JobEnvironment, Package
from p2p.client.file_lookups import FileUnknown
from p2p.client.files import FileClient
from p2p.client.sending import environments
from p2p.client.sending.environments import PackagesNotThere, submitted_with_packages

DIGEST = "a" * 32


class Ring:
    """Asks for one archive three times. If it `withdraws`, it removes the archive before the second."""

    def __init__(self, *, withdraws: bool) -> None:
        self.puts = 0
        self._withdraws = withdraws
        self._has_archive = False
        self._submits = 0

    def file(self, name: str) -> str:
        if not self._has_archive:
            raise FileUnknown(name)
        return name

    def put(self, *_: object, **__: object) -> None:
        self.puts += 1
        self._has_archive = True

    def submit(self, _code: JobCode) -> Any:
        self._submits += 1
        if self._withdraws and self._submits == 2:
            self._has_archive = False
        if self._submits <= 3 or not self._has_archive:
            raise PackagesNotThere("peers lack the job's own files", (f"any/{DIGEST}",))
        return "accepted"


@pytest.mark.parametrize(("withdraws", "puts"), [(False, 1), (True, 2)])
def test_an_archive_is_sent_again_only_if_the_ring_has_removed_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, withdraws: bool, puts: int
) -> None:
    ring: Any = Ring(withdraws=withdraws)
    monkeypatch.setattr(FileClient, "beside", nullcontext)
    monkeypatch.setattr(environments, "PAUSE_S", 0)
    (tmp_path / "own.zip").touch()
    code = JobCode(job=b"", files={}, file=None, digest="", environment=JobEnvironment(parcels=(DIGEST,)))
    shipment: Any = SimpleNamespace(archive=lambda *_: tmp_path / "own.zip", label=lambda _digest: "")
    assert submitted_with_packages(ring, code, shipment, ring.submit, print, None) == "accepted"
    assert ring.puts == puts


@pytest.mark.parametrize("has_other_version", [False, True])
def test_a_package_that_cannot_be_had_becomes_optional_but_no_peer_takes_its_own(
    monkeypatch: pytest.MonkeyPatch, has_other_version: bool
) -> None:
    def archive(*_: object) -> Path:
        raise EnvironmentFailed("it has no wheel")

    def submit(code: JobCode) -> Any:
        top, fast = code.environment.installed
        if not code.environment.unserved:
            raise PackagesNotThere("peers lack it", (f"arm/{DIGEST}",))
        if has_other_version or top.needs or fast.is_imported or not fast.is_optional:
            raise PackagesNotThere("no peer can run the job", ())
        return "accepted"

    monkeypatch.setattr(FileClient, "beside", nullcontext)
    top = Package(name="top", release="1", digest="b" * 32, needs=("fast",), is_imported=True)
    environment = JobEnvironment(installed=(top, Package(name="fast", release="2", digest=DIGEST)))
    code = JobCode(job=b"", files={}, file=None, digest="", environment=environment)
    ring: Any = Ring(withdraws=False)
    shipment: Any = SimpleNamespace(archive=archive, label=lambda _digest: "fast")
    refusal = pytest.raises(PackagesNotThere, match="--no-send-imports")
    with refusal if has_other_version else nullcontext():
        assert submitted_with_packages(ring, code, shipment, submit, print, None) == "accepted"


def test_a_refused_job_is_not_offered_again_unchanged() -> None:
    code = JobCode(job=b"", files={}, file=None, digest="", environment=JobEnvironment())
    submit = Mock(side_effect=PackagesNotThere("no peer can run the job", ()))
    with pytest.raises(PackagesNotThere):
        submitted_with_packages(Mock(), code, None, submit, print, None)
    submit.assert_called_once()

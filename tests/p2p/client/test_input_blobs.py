"""Local inputs that travel as blobs."""

from pathlib import Path
from unittest.mock import Mock

import pytest

from mapreduce.records.inputs.names import codec_of
from mapreduce.records.inputs.split_planning import expand
from mapreduce.system.changes.contents import FileChanged
from p2p.client.blobs.client import BlobClient
from p2p.client.sending.inputs import RingSources
from p2p.client.sending.side_inputs import side_inputs_of
from p2p.client.sending.upload import Upload


@pytest.fixture
def client(monkeypatch: pytest.MonkeyPatch) -> Mock:
    client = Mock()
    monkeypatch.setattr(BlobClient, "beside", Mock(return_value=client))
    return client


def test_an_input_that_is_also_a_side_file_keeps_its_extension(client: Mock, tmp_path: Path) -> None:
    folder = tmp_path / "data"
    folder.mkdir()
    (folder / "rows.gz").write_bytes(bytes(100_000))
    (source,) = expand([str(folder)])
    with RingSources(client, Mock(), print, print) as ring:
        side_inputs_of({"data": str(folder)}, lambda: ring, lambda: str(tmp_path))
        assert codec_of(ring.path_of(source)) == codec_of(source.path)


def test_a_local_input_that_a_peer_lacks_is_sent_without_complaint(client: Mock, tmp_path: Path) -> None:
    (tmp_path / "a.log").write_text("a\n")
    sources = expand([str(tmp_path)])
    told: list[str] = []
    with RingSources(client, Mock(), told.append, print) as ring:
        assert ring.bring_lacking(sources, [sources[0].path], "a.log: it cannot be read here (on peer m3)")
    assert told == []


def test_the_files_of_a_folder_travel_apart(client: Mock, tmp_path: Path) -> None:
    folder = tmp_path / "project"
    folder.mkdir()
    for name in ("data", "script.py"):
        (folder / name).write_text(name)
    with RingSources(client, Mock(), print, print) as ring:
        sent = side_inputs_of({"project": str(folder)}, lambda: ring, lambda: str(tmp_path))
    assert {one.member for one in sent} == {"", "data", "script.py"}


@pytest.mark.parametrize(("lacking_bytes", "fails"), [([5, 0], False), ([5] * 100, True)])
def test_a_removed_input_fails_a_running_job_only_if_the_ring_lacks_data(
    client: Mock, monkeypatch: pytest.MonkeyPatch, lacking_bytes: list[int], fails: bool
) -> None:
    monkeypatch.setattr("p2p.client.sending.upload.time", Mock())
    client.send.side_effect = FileChanged("finished.txt")
    client.lacking_bytes.side_effect = lacking_bytes
    upload = Upload(client, "job", [], 2, print)
    upload.wait()
    assert isinstance(upload.take_error(), FileChanged) == fails
    assert client.cancel.called == fails

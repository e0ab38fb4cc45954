"""A host whose `fusermount3` is confined, as on Ubuntu 25.04, cannot mount, and so gets a full copy."""

from __future__ import annotations

from pathlib import Path
from unittest import mock

import pytest

from mapreduce.system.sharing.mounting import MountRefused
from p2p.extensions.shares.peer.readonly import attaching
from p2p.extensions.shares.peer.readonly.pipe import Setup
from p2p.messages.readonly import ReadonlyPath


def test_a_refusing_helper_leads_to_a_copy_with_its_reason(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    helper = tmp_path / "fusermount3"
    helper.write_text("#!/bin/sh\necho 'fusermount3: mount failed: Permission denied' >&2; exit 1\n")
    helper.chmod(0o755)
    monkeypatch.setattr(attaching, "_check_device", lambda: None)
    monkeypatch.setattr(attaching, "enter_own_namespace", mock.Mock(side_effect=MountRefused("no")))
    monkeypatch.setattr(attaching, "fusermount", lambda: str(helper))
    setup = Setup("5" * 32, bytes(tmp_path), (ReadonlyPath(b"big.parquet", is_folder=False),), (), b"", 0)
    with pytest.raises(attaching.CannotMount) as refusal:
        attaching.attach(setup)
    assert refusal.value.message.reason == "fusermount3: mount failed: Permission denied"
    assert refusal.value.message.remedy

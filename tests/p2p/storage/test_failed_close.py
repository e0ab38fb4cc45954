"""NFS reports a failed write when the file is closed."""

import errno
from unittest import mock

import pytest

from p2p.storage.entries import WHOLE
from p2p.storage.segments import whole_output
from p2p.storage.store import Store


def test_a_segment_that_cannot_be_closed_leaves_no_file(tmp_path):
    header, body = whole_output("ab" * 16, 0, 0, 1, {WHOLE: b"bytes"})
    writer = Store(str(tmp_path), low_free_bytes=0).receive(header, is_synced=False)
    writer.write(body)
    writer._file.close()
    writer._file = mock.Mock(close=mock.Mock(side_effect=OSError(errno.EDQUOT, "quota")))
    with pytest.raises(OSError, match="quota"):
        writer.finish()
    assert not [*tmp_path.rglob("*.tmp"), *tmp_path.rglob("*.seg")]

"""A name that no message can carry is an unknown file, not an internal error."""

from unittest.mock import Mock

import pytest

from p2p.client.file_lookups import FileUnknown
from p2p.client.files import FileClient


@pytest.mark.parametrize("name", ["\udcff", "x" * 3_000], ids=["no text", "too long"])
@pytest.mark.parametrize("ask", [FileClient.file, FileClient.files_below])
def test_it_is_refused_without_asking_a_peer(ask, name):
    with pytest.raises(FileUnknown, match="can be on the ring"):
        list(ask(Mock(spec=[]), name))

from pathlib import Path

import pytest

from tests.p2p.extensions.shares.peer.readonly.played_server import Network


@pytest.fixture
def network(tmp_path: Path) -> Network:
    return Network(tmp_path)

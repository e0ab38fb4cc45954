"""After Ctrl-C has ended an executor's workers, its next calls are packed as the earlier ones were."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path
from unittest.mock import Mock

import pytest

from mapreduce.extensions.calls.intake import Calls
from mapreduce.extensions.calls.large_values import LargeValues
from mapreduce.extensions.calls.programs import Packer


@pytest.mark.parametrize("fact", ["has_one_worker", "names_workers", "stands_in"])
def test_the_new_calls_know_what_the_stand_in_has_said_of_the_pool(fact: str, tmp_path: Path) -> None:
    with closing(LargeValues(str(tmp_path))) as large:
        earlier, later = (Mock(packer=Packer(large, None, ())) for _ in range(2))
        setattr(earlier.packer, fact, True)
        assert not getattr(later.packer, fact)
        Calls.succeed(later, earlier)
        assert getattr(later.packer, fact)

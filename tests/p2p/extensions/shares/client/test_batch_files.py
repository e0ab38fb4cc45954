"""Only a batch with an interrupted call counts as a retry."""

from __future__ import annotations

from types import SimpleNamespace
from unittest.mock import Mock

from mapreduce.system.sharing.lazy_share import LazyShare
from p2p.extensions.calls.client.batches import BatchFiles


def test_batch_repeats_all_batches_in_which_its_call_was_interrupted():
    retries = {}
    share = SimpleNamespace(
        ticket=SimpleNamespace(generation=7),
        sync=Mock(),
        note_interruption=Mock(),
        note_retry=retries.__setitem__,
    )
    lazy_share = LazyShare(lambda _failures: share)
    lazy_share.sync()
    files = BatchFiles(lazy_share)
    call = object()
    files.interrupt(1, [call], 0)
    files.interrupt(2, [call], 0)
    assert files.begin(3, [object()]) == 7
    files.begin(4, [call])
    files.finish([call])
    files.begin(5, [call])
    assert retries == {4: {1, 2}}

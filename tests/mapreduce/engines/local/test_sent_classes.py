"""A class that has lost an attribute gives a session new workers; other changes do not."""

from __future__ import annotations

import threading

import cloudpickle
import ringreduce as rr

from mapreduce.engines.local.code_on_disk import CodeOnDisk
from mapreduce.engines.local.warm import WarmWorkers, name_on_peers


def name_of(workers):
    with workers.named(lambda: False):
        return name_on_peers(rr.Job(mapper=lambda line: [(line, 1)]))[0]


def sent_class():
    kind = type("Settings", (), {"size": 1})
    cloudpickle.dumps(kind)
    return kind


def test_a_changed_or_added_attribute_keeps_the_workers():
    workers, settings = WarmWorkers(), sent_class()
    first = name_of(workers)
    settings.size = settings.limit = 2
    assert name_of(workers) == first


def test_no_thread_gets_the_old_workers_while_another_notices_the_loss(monkeypatch):
    workers, settings = WarmWorkers(), sent_class()
    old = name_of(workers)
    names = []
    other = threading.Thread(target=lambda: names.append(name_of(workers)))

    def let_the_other_overtake(_):
        if threading.current_thread() is not other:
            other.start()
            other.join(0.05)
        return False

    monkeypatch.setattr(CodeOnDisk, "have_packages_changed", let_the_other_overtake)
    del settings.size
    new = name_of(workers)
    other.join()
    assert names == [new] != [old]

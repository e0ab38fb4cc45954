"""A wait for a queue ends, however short it is."""

import threading
from contextlib import suppress
from queue import Empty, SimpleQueue

from mapreduce.system.timed_queues import next_within


def test_a_wait_whose_time_is_over_at_once_ends():
    queue = SimpleQueue()

    def take_and_wait():
        for number in range(1000):
            queue.put(number)
            assert next_within(queue, None) == number
            with suppress(Empty):
                next_within(queue, 1e-8)

    thread = threading.Thread(target=take_and_wait, daemon=True)
    thread.start()
    thread.join(20)
    assert not thread.is_alive()

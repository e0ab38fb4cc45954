"""The turnstile follows what a child tells it."""

from contextlib import closing
from pathlib import Path

from p2p.chaos import hook
from p2p.chaos.repeats import Repeats
from p2p.chaos.turnstile import Passages, Turnstile, Work


def test_an_attempt_that_has_raised_is_open_again_once_its_child_retries_it(tmp_path: Path) -> None:
    work = Work(tmp_path / "peer", "job", "0", "map-0")
    passages = Passages(repeats=Repeats())
    passages.begin(1, work)
    with closing(Turnstile(tmp_path)) as turnstile:
        turnstile._take(passages, 1, [hook.RAISED])
        assert passages.open == {}
        turnstile._take(passages, 1, [hook.RETRIED])
    assert passages.open == {1: work}

"""However much a task has printed, its newest lines appear while it runs."""

import os

from mapreduce.tasks.parent.child_output import HOLD_S, SHOWN_OUTPUT_BYTES, ChildOutput


def shown_while_running(path, data):
    path.write_bytes(data)
    output = ChildOutput(os.open(path, os.O_RDONLY))
    shown = [*output.read(), *output.release(0.0), *output.release(HOLD_S)]
    output.close()
    return "\n".join(printed.text for printed in shown)


def test_the_last_line_of_a_flood_appears_after_a_moment(tmp_path):
    shown = shown_while_running(tmp_path / "out", b"flood\n" * 200_000 + b"newest\nunfinished")
    assert shown.endswith("\nflood\nnewest")
    assert len(shown) < 2 * SHOWN_OUTPUT_BYTES


def test_a_redrawn_line_counts_only_in_its_last_state(tmp_path):
    bar = b"".join(b"\r%d" % done for done in range(100_000))
    assert shown_while_running(tmp_path / "out", bar + b"\nepoch\r\n") == "99999\nepoch\r"


def test_a_runaway_task_shows_little_however_long_it_takes() -> None:
    reading, writing = os.pipe()
    os.set_blocking(reading, False)
    output = ChildOutput(reading)
    shown = []
    for tick in range(4000):
        os.write(writing, b"x" * 4000 + b"\n")
        shown += [*output.read(), *output.release(now=tick / 1000)]
    os.close(writing)
    output.close()
    assert sum(len(printed.text) for printed in shown) < 512 << 10

"""What the user is told about failed calls that run in threads."""

from unittest.mock import Mock

from mapreduce.tasks.calls.window import Window
from tests.mapreduce.tasks.calls.test_window import NUMBERS
from tests.mapreduce.tasks.calls.test_window import service as service  # noqa: PLC0414 - a fixture


def test_the_first_retry_is_announced_with_its_row_and_its_error(service, capsys):
    def flaky(number, times):
        if (number, times) == (20, 1):
            raise ConnectionError("reset")
        return number

    assert service.threaded(flaky, fallback=print).collect() == NUMBERS
    (line,) = [line for line in capsys.readouterr().err.splitlines() if "retries the call" in line]
    assert line.endswith("line 21 (byte 50): ConnectionError: reset")


def test_naming_a_failed_row_leaves_the_input_where_it_was():
    window = Mock()
    window._input.cursor.return_value = "ahead"
    Window._tell_error(window, Mock(error=ConnectionError(), cursors=["the failed row"]))
    assert [one.args for one in window._input.return_to.call_args_list] == [("the failed row",), ("ahead",)]

"""A launched script's lines reach each destination once."""

import pytest

from mapreduce.reports.report.script_output import ScriptOutput
from mapreduce.system.excerpts import LEFT_OUT

ROWS = [("stdout", b"a\nse"), ("stderr", b"\r1%\r9%\n"), ("stdout", b"cret\na\nend"), ("exit", 0)]


def printed_at_the_end(output, stream):
    return b"".join(data for name, data in output.unseen(ROWS) if name == stream)


def test_redirected_output_is_whole_and_errors_are_not_repeated(capsys):
    output = ScriptOutput(is_merged=False)
    output.show("a\n9%\n\x1b[2J", life=1)
    assert capsys.readouterr() == ("", "a\n9%\n\\x1b[2J\n")
    assert printed_at_the_end(output, "stderr") == b""
    assert printed_at_the_end(output, "stdout") == b"a\nsecret\na\nend"


@pytest.mark.parametrize(("text", "life"), [("***\na", 1), (f"{LEFT_OUT}7 bytes)\na", 1), ("a", 2)])
def test_a_file_for_both_streams_gets_each_line_once_and_in_order(capsys, text, life):
    output = ScriptOutput(is_merged=True)
    output.show("a", life=1)
    output.show(text, life)
    first, notice = capsys.readouterr().err.splitlines()
    assert first == "a"
    assert "the rest follows at the end" in notice
    assert printed_at_the_end(output, "stdout") == b"secret\na\nend"

"""A name in an advised command stays one word, and shows nothing that a terminal obeys."""

import os
import subprocess

import pytest

from mapreduce.extensions.each_and_launch.templates import shown_command, variables_for
from mapreduce.system.key_files import warn_of_key_files
from mapreduce.system.shell_words import quoted


@pytest.mark.parametrize("name", ["a $(date).env", "it's `id`", "\x1b[2J\n'\\", "é\x07", "\udcff\t"])
def test_a_shell_reads_the_name_back(name):
    assert subprocess.check_output(["bash", "-c", f"printf %s {quoted(name)}"]) == os.fsencode(name)
    assert shown_command("cat {}", variables_for(name, "")).isprintable()


def test_the_advice_for_a_key_file_is_quoted(capsys):
    warn_of_key_files(["a $(date).env"], "--side-file")
    assert capsys.readouterr().err.endswith("--side-file 'a $(date).env'\n")

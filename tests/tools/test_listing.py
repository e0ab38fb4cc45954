"""`python -m tools` lists the tools."""

import pytest

from tools.__main__ import commands


@pytest.mark.slow
def test_the_list_of_tools_names_commands_and_not_their_parts() -> None:
    listed = {name for name, _ in commands()}
    assert {"tools.chaos", "tools.simulation", "tools.checks.datasets.chains"} <= listed
    assert "tools.chaos.churn.programs" not in listed

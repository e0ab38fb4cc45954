"""Sphinx configuration of the manual: `sphinx-build -W docs build/site`."""

import re

import ringreduce
from sphinx.application import Sphinx

from p2p.cli import COMMANDS, cli

project = "ringreduce"
release = ringreduce.__version__
extensions = ["myst_parser", "sphinx_click"]
html_theme = "furo"
html_title = f"ringreduce {release}"
html_show_copyright = False

default_role = "literal"  # the commands' help marks code with single backticks
highlight_language = "none"
smartquotes = False  # it would turn the two hyphens of an option into a dash
myst_heading_anchors = 4

# sphinx-click hides a hidden option, but would still refer to it from its environment variable.
for command in (cli.get_command(None, name) for name in COMMANDS):
    command.params = [param for param in command.params if not getattr(param, "hidden", False)]

# On the site, the README replaces the opening of the index.
INCLUDED_README = """\
```{include} ../README.md
:relative-docs: docs/
:relative-images:
```

"""


def index_of_site(index: str) -> str:
    """Return the README, the index's table of pages, and a section of the sidebar for each of its rows."""
    text = INCLUDED_README + index[index.index("## All pages") :]
    for topic, links in re.findall(r"(?m)^\| (.+) \| (\[.+) \|$", index):
        pages = "\n".join(re.findall(r"\]\(([\w/-]+)\.\w+\)", links))
        text += f"\n```{{toctree}}\n:caption: {topic}\n:hidden:\n\n{pages}\n```\n"
    return text


def setup(app: Sphinx) -> None:
    """Add the index's directives during the build, so that its file reads well as plain Markdown."""

    def expand_index(_: Sphinx, name: str, source: list[str]) -> None:
        if name == "index":
            source[0] = index_of_site(source[0])

    app.connect("source-read", expand_index)

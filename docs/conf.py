"""Sphinx configuration of the manual: `sphinx-build -W docs build/site`."""

import ringreduce

project = "ringreduce"
release = ringreduce.__version__
extensions = ["myst_parser", "sphinx.ext.autodoc", "sphinx.ext.napoleon", "sphinx_click"]
html_theme = "furo"
html_title = f"ringreduce {release}"
html_show_copyright = False

default_role = "literal"  # docstrings mark code with single backticks
highlight_language = "none"
smartquotes = False  # it would turn the two hyphens of an option into a dash
myst_heading_anchors = 3
autodoc_member_order = "bysource"
autodoc_preserve_defaults = True
napoleon_use_ivar = True
python_use_unqualified_type_names = True


def setup(app):
    """Leave out the list of each option's variable; the page on commands gives their rule."""
    app.connect("sphinx-click-process-envvars", lambda _app, _context, lines: lines.clear())

"""Assembles a self-contained HTML page from the files in `assets`.

User text reaches the page as JSON, and the scripts put it into text nodes and attribute values only. As a
second defence, the content security policy allows just the page's own script and style, by their hashes.

Shell: reads the assets.
"""

from __future__ import annotations

import base64
import hashlib
import html
import json
from collections.abc import Sequence
from pathlib import Path

from mapreduce.reports.report.model import page_data
from mapreduce.reports.traces.joining import title_of
from mapreduce.reports.traces.run_summary import run_summary
from mapreduce.reports.traces.trace import JobTrace
from mapreduce.system.plain_text import plain

_ASSETS = Path(__file__).with_name("assets")
_SHARED_SCRIPTS = [_ASSETS / f"{one}.js" for one in ("dom", "widgets", "stream", "stages", "profile", "job")]


def report_html(trace: JobTrace) -> str:
    """Return the report of a job: one page that works offline."""
    summary = trace.summary
    # "<" could end the element, or begin a comment that hides its end.
    data = json.dumps(page_data(trace), separators=(",", ":")).replace("<", "\\u003c")
    run = run_summary(summary)
    lines = [f"{summary.name} ({summary.job_id}): {run.state} after {summary.wall_s:.2f} s"]
    lines += filter(None, (run.error, *run.counts))
    lines += [*trace.traceback.splitlines(), *(stage.skew.text for stage in trace.stages if stage.skew)]
    for leader in (*trace.earlier_leaders, *trace.leaders):
        lines.append(f"Leader from {leader.began_at_s - summary.started_at_s:.2f} s: {leader.peer}")
    title = f"{title_of(summary.name)} · ringreduce report"
    return document(title=title, scripts=[_ASSETS / "report.js"], without_scripts=lines, data=data)


def document(
    *, title: str, scripts: Sequence[Path], without_scripts: Sequence[str] = (), data: str | None = None
) -> str:
    """Return a page.

    Args:
        scripts: They run after the shared scripts, in the same scope.
        without_scripts: Viewers that run no scripts show these lines.
        data: It is JSON without "<". A page without data may fetch it from its own server.
    """
    script = "\n".join(path.read_text(encoding="utf-8") for path in (*_SHARED_SCRIPTS, *scripts))
    style = (_ASSETS / "style.css").read_text(encoding="utf-8")
    icon = base64.b64encode((_ASSETS / "icon.svg").read_bytes()).decode()
    policy = (
        f"default-src 'none'; script-src {_hash(script)}; style-src {_hash(style)}; img-src data:; "
        f"base-uri 'none'; form-action 'none'; connect-src '{'self' if data is None else 'none'}'"
    )
    lines = "".join(f"<p>{_text(line)}</p>" for line in (*without_scripts, "The full page needs JavaScript."))
    return f"""<!doctype html>
<html lang="en">
<head>
<meta charset="utf-8">
<meta http-equiv="Content-Security-Policy" content="{policy}">
<meta name="viewport" content="width=device-width, initial-scale=1">
<title>{_text(title)}</title>
<link rel="icon" href="data:image/svg+xml;base64,{icon}">
<style>{style}</style>
</head>
<body>
<div id="app"><main>{lines}</main></div>
<script type="application/json" id="data">{data or "null"}</script>
<script type="module">{script}</script>
</body>
</html>
"""


def _text(text: str) -> str:
    return html.escape(plain(text).encode(errors="backslashreplace").decode())


def _hash(source: str) -> str:
    return f"'sha256-{base64.b64encode(hashlib.sha256(source.encode()).digest()).decode()}'"

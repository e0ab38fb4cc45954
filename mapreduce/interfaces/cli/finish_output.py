"""The command that completes an interrupted publication without a job.

A script that reads its output before it writes cannot do that by a repeat, because the read is refused.

Shell: sends requests to remote services.
"""

from __future__ import annotations

import click

from mapreduce.errors import UsageError
from mapreduce.interfaces.cli.console import Command, interruptible


@click.command("finish-output", cls=Command)
@click.argument("url")
def finish_output(url: str) -> int:
    """Complete an output whose job was interrupted while it published to a URL.

    It says whether that job has been applied. A complete output stays as it is.
    """
    from mapreduce.records.inputs.names import is_url, shown
    from mapreduce.records.outputs.url_outputs import UrlDirectory

    if not is_url(url):
        raise UsageError(f"{shown(url)}: expected a URL, such as s3://bucket/output")
    with interruptible():
        was_interrupted = UrlDirectory(url).complete()
    if was_interrupted:
        click.echo("The output is now complete. Its job has been applied, so do not repeat it.")
    else:
        click.echo(
            "The output was already complete, and is unchanged. If its _SUCCESS is older than the "
            "interrupted job, that job has not been applied."
        )
    return 0

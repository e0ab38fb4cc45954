"""All that the commands know of extensions: their names, and what `attach` or `cancel` does for a script.

A new command needs only a line in `COMMANDS`. Every command imports this module, so it imports nothing until
it is called.
"""

from __future__ import annotations

TYPE_CHECKING = False  # `typing` is slow to import
if TYPE_CHECKING:
    from mapreduce.reports.report.script_output import ScriptOutput
    from p2p.cli.jobs.following import FollowOptions
    from p2p.client.job_client import JobClient
    from p2p.client.jobs import JobHandle

# {name: ("module:attribute", its `short_help`)}, in the order of --help
COMMANDS = {
    "up": ("p2p.extensions.hosts.cli:up", "Start a ring on other machines over SSH."),
    "down": ("p2p.extensions.hosts.cli:down", "Stop the ring that 'up' started."),
    "python": ("p2p.extensions.stand_in.cli:python", "Run a Python program, with its pools on a ring."),
    "each": ("p2p.extensions.each_and_launch.cli.each:each", "Run a shell command for each file."),
    "launch": ("p2p.extensions.each_and_launch.cli.launch:launch", "Run a whole script on a ring."),
    "streaming": ("p2p.extensions.streaming.cli:streaming", "Run a Hadoop Streaming job."),
    "mrjob": ("p2p.extensions.mrjobs.cli:mrjob", "Run an mrjob job."),
}


def deliver_script(handle: JobHandle, options: FollowOptions, shown: ScriptOutput) -> int:
    """Print and write what a launched script has left, and return its exit code."""
    from p2p.extensions.each_and_launch.cli.launch import deliver

    return deliver(handle, options, shown)


def deliver_running_script(handle: JobHandle, options: FollowOptions) -> None:
    """Write the files that a launched script has saved so far."""
    from p2p.extensions.each_and_launch.cli.launch_files import deliver_partial

    deliver_partial(handle, options, is_running=True)


def end_scripts_jobs(client: JobClient, job: str) -> None:
    """Cancel the jobs of a launched script that has failed or was cancelled."""
    from p2p.extensions.each_and_launch.cli.launch import end_jobs

    end_jobs(client, job)


def remove_scripts_files(client: JobClient, job: str) -> None:
    """Remove what a launched script has stored for its next life."""
    from p2p.extensions.each_and_launch.cli.launch import remove_leftovers

    remove_leftovers(client, job)

"""The `ringreduce` command: its entry point, and a table of commands that are imported when they are called.

This module imports nothing slow, not even click. So `main` handles Ctrl-C from the start, and for `run` the
first child process imports at the same time as the command.

Exit codes are those of `mapreduce.interfaces.cli.console`.
"""

import gc
import sys

from mapreduce.system.interrupts import end_at_once, end_undisturbed
from p2p import reason_not_to_start
from p2p.cli import extensions

TYPE_CHECKING = False  # `typing` is slow to import
if TYPE_CHECKING:
    from click import Group

# More objects than the imports of a command create.  All of them stay, so collections would only take time.
_START_OBJECTS = 100_000

# {name: ("module:attribute", its `short_help`)}; `mapreduce.interfaces.cli.help_sections` orders them for
# --help.
COMMANDS = {
    "run": ("mapreduce.interfaces.cli.run_command:run", "Run a job on this machine's cores."),
    "submit": ("p2p.cli.jobs.submit:submit", "Run a job on a ring."),
    "peer": ("p2p.cli.ring:peer", "Start a peer; SIGTERM makes it leave."),
    "swarm": ("p2p.cli.ring:swarm", "Start a ring of N peers on this machine."),
    "jobs": ("p2p.cli.jobs.manage:jobs", "List the jobs of a ring."),
    "status": ("p2p.cli.jobs.manage:status", "Show a job's progress."),
    "attach": ("p2p.cli.jobs.manage:attach", "Follow a job, and fetch its result."),
    "result": ("p2p.cli.jobs.manage:result", "Fetch a finished job's result."),
    "cancel": ("p2p.cli.jobs.manage:cancel", "Cancel a job."),
    "kept": ("p2p.cli.kept.command:kept", "List or remove kept steps and caches."),
    "restart": ("p2p.cli.jobs.restart:restart", "Continue a job whose peers are lost for good."),
    "logs": ("p2p.cli.jobs.logs:logs", "Show what a job's functions printed."),
    "tasks": ("p2p.cli.jobs.traces:tasks", "List the attempts of a job's tasks."),
    "profile": ("p2p.cli.jobs.profile:profile", "Show the lines that take a job's time."),
    "history": ("p2p.cli.jobs.traces:history", "List finished jobs."),
    "report": ("p2p.cli.dashboard:report", "Write a job's report as one HTML file."),
    "dashboard": ("p2p.cli.dashboard:dashboard", "Serve a web dashboard and Prometheus metrics."),
    "put": ("p2p.cli.files:put", "Put files on the ring."),
    "get": ("p2p.cli.files:get", "Fetch files from the ring."),
    "ls": ("p2p.cli.files:ls", "List the files on the ring."),
    "rm": ("p2p.cli.files:rm", "Remove files or the results of jobs from the ring."),
    "df": ("p2p.cli.df:df", "Show what takes each peer's space."),
    "trash": ("p2p.cli.trash:trash", "List or restore files that rings have deleted here."),
    "forget-absent": ("p2p.cli.files:forget_absent", "Stop waiting for peers that are lost for good."),
    "finish-output": (
        "mapreduce.interfaces.cli.finish_output:finish_output",
        "Complete a half-published output at a URL.",
    ),
    "demo": ("p2p.cli.demo:demo", "Run a job on a local ring and kill its leader."),
    "chaos": ("p2p.cli.chaos:chaos", "Kill peers under your job, and compare its answer."),
    "members": ("p2p.cli.ring:members", "List the peers of the ring."),
    "drain": ("p2p.cli.drain:drain", "Move a peer's data to the others, then stop it."),
    "where": ("p2p.cli.ring:where", "Show which peers own a key."),
    "why": ("p2p.cli.ring:why", "Show why a peer counts as alive, suspect or dead."),
    "monitor": ("p2p.cli.ring:monitor", "Follow membership events."),
    "scrub": ("p2p.cli.ring:scrub", "Verify stored data and repair damage."),
    "init": ("p2p.cli.keys:init", "Create the ring's keys, or install them from a token."),
    "token": ("p2p.cli.keys:token", "Print a token for another peer or user."),
    "keys": ("p2p.cli.keys:keys", "List the ring's keys, or replace one."),
    "health": ("p2p.cli.health:health", "Check that a peer is ready for work."),
    "new": ("mapreduce.interfaces.cli.new:new", "Create a job file and its test."),
    "completion": ("p2p.cli.completion:completion", "Print the completion script for a shell."),
    **extensions.COMMANDS,
}


def main() -> None:
    """Run the command line as a process; never returns."""
    if refusal := reason_not_to_start():
        print(f"error: {refusal}", file=sys.stderr)
        sys.exit(2)
    end_at_once()
    if sys.argv[1:2] in (["python"], ["run"], ["submit"]):
        gc.set_threshold(_START_OBJECTS)
    if sys.argv[1:2] == ["run"]:
        from mapreduce.tasks.starting.interpreter import start_for_command

        start_for_command()
    from p2p.cli.lazy_group import LazyGroup

    try:
        LazyGroup(COMMANDS).main(prog_name="ringreduce")
    finally:
        # The interpreter collects all that is left before it ends: 15 ms for what the system frees at once.
        gc.freeze()
        end_undisturbed()


def __getattr__(name: str) -> "Group":
    """Create `cli`, the click group, for programs that run commands in their own process."""
    if name != "cli":
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    from p2p.cli.lazy_group import LazyGroup

    group = globals()[name] = LazyGroup(COMMANDS)
    return group

"""The command-line options of every job: supported, ignored and refused ones.

Shell: checks whether an argument is a directory, and warns.
"""

from __future__ import annotations

import argparse
import os
from functools import partial
from typing import Any

from mapreduce.system.warning_lines import warn

__all__ = ["ENGINE_FLAGS", "ENGINE_VALUES", "add_engine_options", "add_options", "has_no_effect"]

# Accepted, as they change no result; with and without a value.
_VALUES_WITHOUT_EFFECT = (
    *("--cleanup", "--cleanup-on-failure", "--hadoop-version", "--label", "--max-output-files", "--owner"),
    *("--python-bin", "--sh-bin", "--sort-bin", "--step-output-dir", "--task-python-bin"),
)
_FLAGS_WITHOUT_EFFECT = (
    *("--bootstrap-mrjob", "--check-input-paths", "--deprecated", "--no-bootstrap-mrjob"),
    *("--no-check-input-paths", "--no-read-logs", "--read-logs", "--strict-protocols"),
)
_CLOUD_OPTIONS = """
add-steps-in-batch additional-emr-info application applications bootstrap bootstrap-action bootstrap-python
bootstrap-spark check-cluster-every cloud-fs-sync-secs cloud-log-dir cloud-part-size-mb cloud-tmp-dir
cloud-upload-part-size cluster-id cluster-property core-instance-bid-price core-instance-config
core-instance-type disable-emr-debugging docker-client-config docker-image docker-mount ebs-root-volume-gb
ec2-endpoint ec2-key-pair ec2-key-pair-file emr-action-on-failure emr-configuration emr-endpoint
emulate-map-input-file enable-emr-debugging extra-cluster-param gcloud-bin gcp-project gcs-region
hadoop-args hadoop-bin hadoop-log-dirs hadoop-streaming-jar hadoop-tmp-dir iam-endpoint iam-instance-profile
iam-service-role image-id image-version instance-fleets instance-groups instance-type libjars
master-instance-bid-price master-instance-config master-instance-type max-clusters-in-pool
max-concurrent-steps max-mins-idle min-available-mb min-available-virtual-cores network no-docker
num-core-instances num-task-instances pool-clusters pool-jitter-seconds pool-name pool-timeout-minutes
pool-wait-minutes project-id region release-label s3-endpoint s3-region service-account
service-account-scopes skip-internal-protocol spark spark-args spark-deploy-mode spark-master
spark-submit-bin spark-tmp-dir ssh-add-bin ssh-bin ssh-bind-ports ssh-tunnel ssh-tunnel-is-closed
ssh-tunnel-is-open subnet subnets tag task-instance-bid-price task-instance-config task-instance-type zone
"""
RUNNERS = ("inline", "local")
# Options of `ringreduce mrjob` itself, which may also follow the job's file.
ENGINE_VALUES = (
    *("--cluster", "--keys", "--max-runtime", "--memory", "--peer", "--priority", "--replicas", "--report"),
    *("--split-size", "--task-timeout", "--temp-dir", "--timeout", "--token", "--ttl", "--workers", "-j"),
    *("--via", "--env", "--underscores"),
)
ENGINE_FLAGS = ("--hidden", "--local", "--overwrite", "--strict-replicas", "--url-only")
# Options of mrjob of which argparse would take one of ours for an abbreviation.
_LOOKALIKES = {"--cluster-id", "--cluster-property", "--local-tmp-dir"}


class _Refused(argparse.Action):
    """An option that only another system understands."""

    def __call__(
        self, parser: argparse.ArgumentParser, _namespace: Any, _values: Any, option: Any = None
    ) -> None:
        """Say why it is refused."""
        parser.error(f"{option}: {self.const}")


class _Pairs(argparse.Action):
    """Collects NAME=VALUE in a dict."""

    def __call__(
        self, parser: argparse.ArgumentParser, namespace: Any, text: Any, option: Any = None
    ) -> None:
        """Add one."""
        name, equals, value = text.partition("=")
        if not equals:
            parser.error(f"{option} {text}: expected NAME=VALUE")
        setattr(namespace, self.dest, {**(getattr(namespace, self.dest) or {}), name: value})


def _runner(text: str) -> str:
    if text not in RUNNERS:
        raise argparse.ArgumentTypeError(
            f"the runner {text!r} is not supported: use -r inline or -r local, or --peer ADDR for a ring"
        )
    return text


def add_options(parser: argparse.ArgumentParser) -> None:
    """Add the options that every job has."""
    add = parser.add_argument
    flag = partial(add, action="store_true", default=None)
    pairs = partial(add, action=_Pairs, metavar="NAME=VALUE")
    paths = partial(add, action="extend", type=lambda text: text.split(","), metavar="PATH,…")
    refuse = partial(add, action=_Refused, nargs="?", help=argparse.SUPPRESS)
    add("args", nargs="*", metavar="INPUT", help="files, directories or globs; default, or -: standard input")
    add("-h", "--help", action="store_true", help="show this message and exit")
    add("-o", "--output-dir", metavar="DIR", help="write parts into this directory")
    flag("--cat-output", help="print the output even with -o")
    add(
        "--no-cat-output",
        "--no-output",
        dest="cat_output",
        action="store_false",
        help="do not print the output",
    )
    add("-r", "--runner", type=_runner, help="inline: in one process; local: on all cores")
    add("--num-cores", type=int, metavar="N", help="maximum number of processes")
    flag("-q", "--quiet", help="print nothing but the output")
    flag("-v", "--verbose", help="log more")
    pairs("--cmdenv", default={}, help="set an environment variable in tasks")
    pairs("-D", "--jobconf", default={}, help="as Hadoop's -D")
    for name in ("files", "dirs", "archives"):
        help_text = f"{name} to put in each task's directory: PATH or PATH#NAME"
        paths(f"--{name}", dest=f"upload_{name}", default=[], help=help_text)
    add("--local-tmp-dir", metavar="DIR", help="directory for temporary files")
    for option in _VALUES_WITHOUT_EFFECT:
        add(option, help=argparse.SUPPRESS)
    for option in _FLAGS_WITHOUT_EFFECT:
        flag(option, help=argparse.SUPPRESS)
    for name in _CLOUD_OPTIONS.split():
        refuse(f"--{name}", const="options for EMR, Dataproc, Hadoop and Spark are not supported")
    remedy = "run them beforehand and send the result with --files"
    refuse("--setup", const=f"setup commands are not supported; {remedy}")
    paths("--py-files", default=[], help="zip files that tasks import from")
    add("-c", "--conf-path", dest="conf_paths", action="append", metavar="FILE", help="read an mrjob.conf")
    add("--no-conf", dest="conf_paths", action="store_const", const=[], help=argparse.SUPPRESS)
    parser.epilog = "The options of 'ringreduce mrjob --help', such as --peer ADDR, are accepted too."
    for stage in ("mapper", "combiner", "reducer"):
        add(f"--{stage}", dest=f"run_{stage}", action="store_true", help=argparse.SUPPRESS)
    add("--step-num", dest="step_num", type=int, default=0, help=argparse.SUPPRESS)


def add_engine_options(parser: argparse.ArgumentParser, arguments: list[str]) -> None:
    """Collect ringreduce's own options in `engine_args`, except those that the job defines itself.

    As in mrjob, `--local DIR` and `--local=DIR` abbreviate `--local-tmp-dir`.  The first is spelled out in
    `arguments`, because tasks parse them again where DIR may be missing.
    """
    parser.set_defaults(engine_args=[])
    # Only those in use are added, so that none makes an abbreviation of the job's options ambiguous.
    for name in dict.fromkeys(str(word).partition("=")[0].rstrip("0123456789") for word in arguments):
        if any(known.startswith(name) for known in parser._option_string_actions.keys() - _LOOKALIKES):
            continue
        for at, word in enumerate(arguments[1:] if name == "--local" else ()):
            if arguments[at] == name and os.path.isdir(word):
                arguments[at] = "--local-tmp-dir"
                warn(f"{word} is no input: --local DIR means --local-tmp-dir; to read it, put --local last")
        common: dict[str, Any] = {"dest": "engine_args", "help": argparse.SUPPRESS}
        if name in ENGINE_VALUES:
            parser.add_argument(name, action="append", type=partial(_with_name, name), **common)
        elif name in ENGINE_FLAGS and name in arguments:
            parser.add_argument(name, action="append_const", const=(name,), **common)


def _with_name(name: str, value: str) -> tuple[str, str]:
    return name, value


def has_no_effect(option: str) -> bool:
    """Whether an option is accepted and ignored."""
    return option in _VALUES_WITHOUT_EFFECT or option in _FLAGS_WITHOUT_EFFECT

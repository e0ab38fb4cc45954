"""The options of a job's run, each declared once.

An option is one entry of a `TypedDict` below: its Python name, its type, and an `Option` with the rest.
Everything else is derived from the entry:

* the keyword arguments of `Job.run` and `Swarm.submit`, for type checkers and at run time (`checked`);
* the flags of `run` and `submit`, and with them variables and settings
  (`mapreduce.interfaces.cli.job_flags`);
* the reference, in the docstrings of `RunOptions` and `SubmitOptions`.

Each *entrance*, that is each of these methods and commands, fills in the defaults and passes the dict on
whole.

To add an option, declare it here and read it where it takes effect. If peers need it, give
`mapreduce.packing.specs.spec.JobPlan` a field of the same name.

The idea of one table for all entrances is that of mrjob's `options.py`.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import TYPE_CHECKING, Annotated, Any, Literal, NamedTuple, TypeAlias, TypedDict, cast

from mapreduce.errors import UsageError
from mapreduce.plan import DEFAULT_KEEP_BYTES, DEFAULT_REPLICAS, DEFAULT_SPLIT_BYTES
from mapreduce.records.outputs.styles import COMPRESSIONS, OUT_FORMATS, Style, style_of
from mapreduce.system.spelling import closest

if TYPE_CHECKING:
    import os

    from mapreduce.engines.local.results import Part
    from mapreduce.packing.user_code.code import Code
    from mapreduce.reports.report.progress import Progress
    from mapreduce.reports.traces.trace import JobTrace


UNDERSCORES = ("read", "skip")
FilePath: TypeAlias = "str | os.PathLike[str] | None"
Kind = Literal[
    "number", "size", "seconds", "flag", "text", "escaped", "path", "pairs", "variables", "function", "any"
]


class Option(NamedTuple):
    """What the entrances need to know of an option.

    Attributes:
        kind: It decides how the value is parsed and checked.
        flags: The command line takes these, such as "-r --partitions". With "", only Python can give the
            value.
        help: These one or two sentences appear in `--help` and in the reference.
        default: It applies when the option is left out or None.
        metavar, section: They are the option's placeholder and its heading in `--help`.
        least, most: They bound a number. Python takes any positive number of seconds up to `most`.
        choices: The command line takes only these words.
        command_default: It is set if the command line has another default.
        refusal: An error names a value outside the range by this text, in which "{}" stands for the value.
    """

    kind: Kind
    flags: str
    help: str
    default: Any = None
    metavar: str | None = None
    section: str = ""
    least: int | None = None
    most: int | None = None
    choices: tuple[str, ...] = ()
    command_default: Any = None
    refusal: str = ""

    @property
    def setting(self) -> str:
        """Its name in click, `ringreduce.toml` and variables: "split_size" for --split-size."""
        return self.flags.rpartition(" ")[2].partition("/")[0].removeprefix("--").replace("-", "_")


# A table reads best with one option in few lines.
# fmt: off
class JobOptions(TypedDict, total=False):
    """The options that mean the same wherever a job runs."""

    lines: Annotated[Iterable[str] | None, Option(
        "any", "", "Instead of inputs: lines of text for the job's reader, or one text.")]
    records: Annotated[Iterable[Any] | None, Option(
        "any", "", "Instead of inputs: any values, which the job's mappers get as they are.")]
    split_bytes: Annotated[int, Option(
        "size", "--split-size", "How much input a map task reads.  [default: 32MiB]", DEFAULT_SPLIT_BYTES,
        section="Input", least=1, refusal="a split of {} bytes is too small")]
    encoding: Annotated[str | None, Option(
        "text", "--encoding", "The encoding of text inputs.  [default: utf-8]",
        metavar="NAME", section="Input")]
    errors: Annotated[str | None, Option(
        "text", "--errors", "How to treat bytes that cannot be decoded: strict, replace, ignore, …",
        metavar="NAME", section="Input")]
    record_delimiter: Annotated[str | None, Option(
        "escaped", "--record-delimiter", "What ends a record of text inputs, such as '\\n\\n' for "
        "paragraphs.  [default: a line end]", metavar="TEXT", section="Input")]
    on_bad_record: Annotated[str | None, Option(
        "text", "--on-bad-record", "With skip:N, leave out and count up to N bad records.",
        metavar="fail|skip:N", section="Input")]
    bad_records: Annotated[FilePath, Option(
        "path", "--bad-records", "List each skipped record in this file, with its location and error.",
        metavar="FILE", section="Input")]
    skip_damaged_files: Annotated[bool, Option(
        "flag", "--skip-damaged-files", "Leave out, count and name the files that are truncated or corrupt. "
        "To find them, tasks read compressed and binary files twice.", False, section="Input")]
    hidden: Annotated[bool, Option(
        "flag", "--hidden", "In directories, also read the names that begin with . or _.",
        False, section="Input")]
    underscores: Annotated[str | None, Option(
        "text", "--underscores", "Whether to read or skip the names in directories that begin with _, "
        "apart from bookkeeping such as _SUCCESS.  [default: they fail the job]",
        section="Input", choices=UNDERSCORES)]
    limit: Annotated[int | None, Option(
        "number", "--limit", "Read only the first N records of the input, in its order.",
        section="Input", least=1, refusal="a limit of {} records")]

    output: Annotated[FilePath, Option(
        "path", "-o --output", "Write parts to this directory, fsspec URL or ring:NAME.",
        metavar="DIR", section="Output")]
    out_format: Annotated[str, Option(
        "text", "--out-format", "The format of the parts: text is KEY<tab>VALUE; lines leaves out what is "
        "None; csv-header and objects keep the names of columns.  [default: text]", "",
        section="Output", choices=OUT_FORMATS, command_default="text")]
    compress: Annotated[str | None, Option(
        "text", "--compress", "Compress the output.", section="Output", choices=tuple(COMPRESSIONS))]
    by_key: Annotated[bool, Option(
        "flag", "--by-key", "Write a file for each key instead of parts.", False, section="Output")]
    overwrite: Annotated[bool, Option(
        "flag", "--overwrite", "Replace the directory if a job wrote it.", False, section="Output")]
    report: Annotated[FilePath, Option(
        "path", "--report", "Write a report: a page if the file's name ends in .html, else JSON.",
        metavar="FILE", section="Output")]

    partitions: Annotated[int | None, Option(
        "number", "-r --partitions", "Number of reduce tasks and parts.  [default: depends on the input's "
        "size]", least=1, most=100_000, refusal="{} partitions")]
    divisible: Annotated[bool | None, Option(
        "flag", "--divisible/--no-divisible", "Declare that the functions need no earlier records, so that "
        "idle slots may share any slow task. If off, tasks stay whole.  [default: divide those that show no "
        "state or side effect]")]
    params: Annotated[Mapping[str, Any] | None, Option(
        "pairs", "--param", "Parameters of the job, found in task.params; the flag may be repeated.")]
    env: Annotated[Mapping[str, str | None] | Sequence[str] | None, Option(
        "variables", "--env", "Set an environment variable in the job's tasks. A name without a value "
        "gets the value that it has on this machine, and peers:NAME or peers:/PATH says that each peer has "
        "its own. The flag may be repeated.", metavar="NAME[=VALUE]")]
    send_imports: Annotated[bool, Option(
        "flag", "--send-imports/--no-send-imports", "Send the modules of yours that the job imports, and "
        "send peers the packages that they lack. If off, send only the files beside the job and the packages "
        "of its script block.  [default: yes]", True)]
    max_runtime_s: Annotated[float | None, Option(
        "seconds", "--max-runtime", "Fail the job if it runs longer than this many seconds.  [default: the "
        "job's, else none]")]
    task_timeout_s: Annotated[float | None, Option(
        "seconds", "--task-timeout", "Stop a task, or one call of a slow and divisible function, that runs "
        "longer than this, and retry it.  [default: the job's, else none]")]

    keep: Annotated[str | None, Option(
        "text", "--keep", "Keep finished tasks under this name, and reuse those whose code and input are "
        "unchanged. With NAME@VERSION, also reuse those that use what ringreduce cannot see, such as a "
        "service; raise VERSION when that changes.", metavar="NAME")]
    keep_bytes: Annotated[int, Option(
        "size", "--keep-size", "When kept tasks exceed this size, remove the least recently used ones.  "
        "[default: 20GiB]", DEFAULT_KEEP_BYTES, least=1, refusal="a size of {} bytes for kept tasks")]
    kept: Annotated[object, Option(
        "any", "", "The steps that earlier jobs have kept; a session passes it.")]

    name: Annotated[str, Option(
        "text", "", "What listings call a job that has no name of its own.  [default: its file's name]", "")]
    code: Annotated["Code | None", Option(
        "any", "", "The job, already packed for other processes.  [default: it is packed for this run]")]
    on_progress: Annotated["Callable[[Progress], object] | None", Option(
        "function", "", "Called with a Progress while the job runs.  [default: a bar in a notebook]")]
    on_message: Annotated[Callable[[str], object] | None, Option(
        "function", "", "Called with each warning, with what user code prints, and with what a job on a "
        "ring waits for.  [default: print to standard error; Swarm.submit leaves out what is printed]")]
    on_trace: Annotated["Callable[[JobTrace], object] | None", Option(
        "function", "", "Called with the job's trace when it ends, also when it fails.")]


class SubmitOptions(JobOptions, total=False):
    """The keyword arguments of `Swarm.submit`, which are the options of `ringreduce submit`."""

    replicas: Annotated[int | None, Option(
        "number", "--replicas", "How many peers hold each intermediate output and each part.  "
        f"[default: {DEFAULT_REPLICAS}, or as many as the table has that it adds to]",
        metavar="R", least=1, most=8, refusal="{} replicas")]
    strict_replicas: Annotated[bool, Option(
        "flag", "--strict-replicas", "Refuse to start with fewer peers than replicas.", False)]
    priority: Annotated[int, Option(
        "number", "--priority", "Raising it by one doubles the job's share of the slots.",
        0, least=-10, most=10)]
    ttl_s: Annotated[float | None, Option(
        "seconds", "--ttl", "For how many seconds the ring keeps the result.  [default: until it is "
        "fetched, and then an hour unless the ring needs the room]", None,
        least=1, most=30 * 24 * 3600)]
    url_only: Annotated[bool, Option(
        "flag", "--url-only", "Keep no copy of an output at a URL on the peers, so that it need not fit "
        "there. Fetching the result again then needs those files.", False)]
    job_id: Annotated[str, Option(
        "text", "--job-id", "Choose the job's id (32 hexadecimal digits): submitting it twice starts one "
        "job.", "", metavar="ID")]
    resubmit: Annotated[bool, Option(
        "flag", "--resubmit/--no-resubmit", "If the ring loses the job while a command or job.run follows "
        "it, submit the unfinished work again. If off, wait for the lost peers.  [default: yes]", True)]


class RunOptions(SubmitOptions, total=False):
    """The keyword arguments of `Job.run`: the options of `ringreduce run`, and those of a ring."""

    workers: Annotated[int | None, Option(
        "number", "-j --workers", "Worker processes.  [default: one per core]",
        least=1, most=1024, refusal="{} workers")]
    memory_bytes: Annotated[int | None, Option(
        "size", "--memory", "Memory limit of each task, at least 256MiB. Pairs that do not fit spill to "
        "disk.  [default: a fair share of the free memory]")]
    on: Annotated[object, Option(
        "any", "--on", "Run the tasks on dask://HOST:PORT, ray://HOST:PORT, spark://HOST:PORT, ray or "
        "spark; in Python also on a Dask client, a Spark session, a Swarm or 'ring'.", metavar="ENGINE")]
    temp_dir: Annotated[FilePath, Option(
        "path", "--temp-dir", "For intermediate files; on Dask or Ray, a directory or URL that all workers "
        "see.", metavar="DIR")]
    keep_in: Annotated[FilePath, Option(
        "path", "--keep-in", "Where --keep stores tasks.  [default: .ringreduce]", metavar="DIR")]
    inline: Annotated[bool, Option(
        "flag", "--inline", "Run the job's functions in this process and terminal: for breakpoint() and "
        "profilers.", False)]
    history: Annotated[bool | None, Option(
        "flag", "--history/--no-history", "Record the run for 'ringreduce history' and 'ringreduce tasks'.  "
        "[default: yes]")]
    on_part: Annotated["Callable[[int, Part], object] | None", Option(
        "function", "", "Called once with the number and the run of each part of a result without `output`, "
        "as soon as it is committed; datasets and executors pass it.")]
# fmt: on


OPTIONS: Mapping[str, Option] = {
    name: annotation.__metadata__[0] for name, annotation in RunOptions.__annotations__.items()
}
SWARM_ONLY = tuple(name for name in SubmitOptions.__annotations__ if name not in JobOptions.__annotations__)
LOCAL_ONLY = tuple(name for name in OPTIONS if name not in SubmitOptions.__annotations__)

_TYPES: Mapping[Kind, tuple[str, Callable[[Any], bool]]] = {
    "number": ("a whole number", lambda value: isinstance(value, int) and not isinstance(value, bool)),
    "size": ("a whole number", lambda value: isinstance(value, int) and not isinstance(value, bool)),
    "seconds": ("seconds", lambda value: isinstance(value, int | float) and not isinstance(value, bool)),
    "flag": ("True or False", lambda value: value in (True, False)),
    "text": ("text", lambda value: isinstance(value, str)),
    "escaped": ("text", lambda value: isinstance(value, str)),
    "path": ("a path", lambda value: isinstance(value, str) or hasattr(value, "__fspath__")),
    "pairs": ("a dict", lambda value: isinstance(value, Mapping)),
    "variables": ("anything", lambda _: True),  # `variables_of` checks them without repeating a value
    "function": ("a function", callable),
    "any": ("anything", lambda _: True),
}


def with_defaults(given: Mapping[str, Any]) -> RunOptions:
    """Return a value for every option: the given one, or the default where that is missing or None."""
    values = {
        name: option.default if given.get(name) is None else given[name] for name, option in OPTIONS.items()
    }
    return cast("RunOptions", values)


def checked(given: Mapping[str, Any], allowed: type = RunOptions) -> RunOptions:
    """Check keyword arguments, and return them `with_defaults`.

    Args:
        allowed: This class declares the options that may be given.

    Raises:
        TypeError: there is no such option, or a value has another type.
        UsageError: a value is out of range.
    """
    for name, value in given.items():
        if name not in allowed.__annotations__:
            raise TypeError(_unknown(name, allowed))
        if value is not None:
            _check_value(name, OPTIONS[name], value)
    options = with_defaults(given)
    output_style(options)
    if options["underscores"] not in (None, *UNDERSCORES):
        raise UsageError(f"underscores={options['underscores']!r}: expected 'read' or 'skip'")
    return options


def check_combination(options: JobOptions, *, has_inputs: bool) -> None:
    """Refuse options that contradict each other or the inputs, as `TypeError` or `UsageError`."""
    is_given = [has_inputs, options["lines"] is not None, options["records"] is not None]
    if is_given.count(True) > 1:
        raise TypeError("a job reads either inputs, or lines=, or records=")
    if options["overwrite"] and options["output"] is None:
        raise UsageError("overwrite=True needs output=: a directory for the files")


def output_style(options: JobOptions) -> Style:
    """Return the form of the output's files, or raise `UsageError` if the options name none."""
    return style_of(options["out_format"] or "text", options["compress"], options["by_key"])


def without_effect(options: Mapping[str, Any], names: Iterable[str], where: str) -> list[str]:
    """Return a warning for each of these options that is set, although the engine cannot follow it."""
    return [
        f"warning: {name}={options[name]!r} has no effect {where}"
        for name in names
        if options[name] != OPTIONS[name].default
    ]


def _unknown(name: str, allowed: type) -> str:
    unexpected = f"unexpected keyword argument {name!r}"
    if name in OPTIONS:
        return f"{unexpected}: it is an option of job.run, not of a ring"
    by_flag = {option.setting: python for python, option in OPTIONS.items()}
    if by_flag.get(name) in allowed.__annotations__:
        return f"{unexpected} (did you mean {by_flag[name]!r}?)"
    return f"{unexpected}{closest(name, allowed.__annotations__)}"


def _check_value(name: str, option: Option, value: Any) -> None:
    expected, fits = _TYPES[option.kind]
    if not fits(value):
        raise TypeError(f"{name}={value!r}: expected {expected}")
    least = option.least
    most = option.most
    if option.kind == "seconds":
        if not (value > 0 and (most is None or value <= most)):
            limit = "" if most is None else f" and at most {most:,}"
            raise UsageError(f"{name}={value!r}: expected seconds, above 0{limit}")
    elif least is not None and (value < least or (most is not None and value > most)):
        if most is None:
            wanted = f"at least {least}"
        elif most > 9999:
            wanted = f"{least} to {most:,}"
        else:
            wanted = f"{least} to {most}"
        raise UsageError(f"{(option.refusal or name + '={}').format(value)}: choose {wanted}")


def _reference(options: type) -> str:
    """Return the docstring of a class of options, with a line for each."""
    lines = []
    for name in options.__annotations__:
        option = OPTIONS[name]
        notes = [f"One of {', '.join(option.choices)}."] if option.choices else []
        if option.default not in (None, "") and option.kind != "flag" and "[default" not in option.help:
            notes.append(f"[default: {option.default}]")
        if name in SWARM_ONLY and options is RunOptions:
            notes.append("Only on a ring.")
        if not option.flags:
            notes.append("No flag.")
        elif option.flags != "--" + name.replace("_", "-"):
            notes.append(f"Flag: `{option.flags}`.")
        lines.append(f"        {name}: {' '.join([option.help, *notes])}\n")
    flags = "Unless it says otherwise, an option's flag has the same name, as in `--out-format`."
    return f"{options.__doc__} {flags}\n\n    Attributes:\n{''.join(lines)}    "


SubmitOptions.__doc__ = _reference(SubmitOptions)
RunOptions.__doc__ = _reference(RunOptions)

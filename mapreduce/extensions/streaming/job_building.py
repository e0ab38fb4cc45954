"""Turn a parsed command line of Hadoop Streaming into a `Job`.

Shell: looks at files, and makes the job's id.
"""

from __future__ import annotations

import getpass
import glob
import os
import re
import time
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Any, cast

from mapreduce.errors import InputError, UsageError
from mapreduce.extensions.streaming.binary_pairs import FORMS
from mapreduce.extensions.streaming.framed_tasks import FramedMapTask, FramedReduceTask
from mapreduce.extensions.streaming.hadoop_classes import FieldSelection, aggregate, identity
from mapreduce.extensions.streaming.hadoop_options import CommandLine
from mapreduce.extensions.streaming.key_fields import KeyPart, SortKey, parse_key_parts, partition_of
from mapreduce.extensions.streaming.line_blocks import BetweenMarks, BetweenPatterns, KeyedLines, Lines
from mapreduce.extensions.streaming.properties import CHANGE_RESULTS, expanded, names_of, new_name
from mapreduce.extensions.streaming.shipping import JobFiles
from mapreduce.extensions.streaming.sort_keys import KeyOnly, KeyValue
from mapreduce.extensions.streaming.tasks import (
    MapTask,
    Output,
    Partitioner,
    Program,
    ReduceTask,
    Shuffle,
    TaskSetup,
)
from mapreduce.extensions.streaming.words import expand_braces, split_paths
from mapreduce.interfaces.jobs import Job
from mapreduce.plan import DEFAULT_SPLIT_BYTES
from mapreduce.planned import PlannedStep
from mapreduce.records.inputs.local_files import local_files
from mapreduce.records.inputs.names import is_url, is_web, links_of, shown
from mapreduce.records.inputs.remarks import Hidden, Remarks, is_bookkeeping, is_hidden

COMPARATOR = "KeyFieldBasedComparator"
PARTITIONER = "KeyFieldBasedPartitioner"
_STREAMS = ("map.input", "map.output", "reduce.input", "reduce.output")
_SEPARATOR = "mapreduce.map.output.key.field.separator"
_INPUT_FORMATS = ("TextInputFormat", "KeyValueTextInputFormat", "CombineTextInputFormat", "NLineInputFormat")
_CODECS = {"GzipCodec": "gzip", "ZStandardCodec": "zstd", "DefaultCodec": "gzip"}
# Hadoop's default.  Many reducers depend on it, such as one that finds a global maximum.
REDUCE_TASKS = 1
KEY_ONLY = "keyonlytext"
MIN_SPLIT_BYTES = 64
NLINE_TASKS = 256
# Linux cannot start a process with an environment variable of more than 128 KiB.
MAX_INPUT_LIST_CHARS = 20_000


@dataclass(frozen=True, kw_only=True)
class StreamingPlan:
    """A job, and what else the command line says.

    Attributes:
        inputs: Hadoop's patterns are already translated for the engine.
        output: It names a directory. None means standard output.
        compress: It names the compression of the parts; None leaves them uncompressed.
        split_bytes: A mapper reads about this much input.
        without_effect: These properties are only passed on in the environment of the programs.
        differences: Each line describes a difference from Hadoop that affects this job.
    """

    job: Job
    inputs: list[str]
    output: str | None
    compress: str | None
    split_bytes: int
    without_effect: list[str] = field(default_factory=list)
    differences: list[str] = field(default_factory=list)


class _Properties:
    """Hadoop's configuration; records which properties were read."""

    def __init__(self, given: Mapping[str, str]) -> None:
        self.given = dict(given)
        self._used: set[str] = set()
        for name, why in CHANGE_RESULTS.items():
            if self.given.get(name, "false").strip() != "false":
                raise UsageError(f"-D {' or '.join(names_of(name))} is not supported: {why}")

    def text(self, name: str, default: str = "") -> str:
        """Return a property's value."""
        self._used.add(name)
        return self.given.get(name, default)

    def word(self, name: str, default: str = "") -> str:
        """Return a property that names a class or a format, without spaces around it."""
        return self.text(name, default).strip()

    def has_format(self, stream: str, name: str) -> bool:
        """Return whether a stream such as "map.input" has this format."""
        return self.word(f"stream.{stream}").lower() == name

    def number(self, name: str, default: int, least: int = 0) -> int:
        """Return a property that is a whole number.

        Raises:
            UsageError: it is not a number, or is too small.
        """
        text = self.text(name, str(default))
        with suppress(ValueError):
            if (number := int(text)) >= least:
                return number
        raise UsageError(f"-D {name}={text}: expected a whole number, at least {least}")

    def separator(self, name: str) -> bytes:
        """Return a property that separates fields; the default is a tab.

        Raises:
            UsageError: it is empty.
        """
        if not (text := self.text(name, "\t")):
            raise UsageError(f"-D {name}: the separator must not be empty; quote it if it is a space")
        return _bytes(text)

    def is_true(self, name: str, default: bool = False) -> bool:
        """Return a property that is true or false."""
        return self.text(name, str(default)).strip().lower() == "true"

    def unused(self) -> list[str]:
        """Return the names of the properties that were never read."""
        return sorted(self.given.keys() - self._used)


def plan_job(
    command_line: CommandLine, *, remote: bool, downloads: str | None = None, hidden: Hidden = False
) -> StreamingPlan:
    """Build the job that a command line describes.

    Args:
        remote: The job will run on other machines.
        downloads: See `JobFiles`.
        hidden: Input patterns match names that begin with "." or "_" too.

    Raises:
        UsageError: something is missing, is not known, or cannot be done here.
    """
    properties = _Properties(_all_properties(command_line))
    texts = command_line.texts
    if not command_line.inputs:
        raise UsageError("-input is missing: name files, directories or globs; - reads standard input")
    reduces = properties.number("mapreduce.job.reduces", REDUCE_TASKS)
    if texts.get("reducer") == "NONE":
        reduces = 0
    files = _paths(command_line.files)
    archives = _paths(command_line.archives)
    job_files = JobFiles(files, archives, remote=remote, downloads=downloads)
    mapper = _program(texts.get("mapper"), job_files, properties, "map")
    combiner = _program(texts["combiner"], job_files, properties, "map") if "combiner" in texts else None
    if combiner in (aggregate, identity):  # aggregate removes the aggregators' names, which the reducer needs
        combiner = None
    reducer = _program(texts.get("reducer"), job_files, properties, "reduce") if reduces else identity
    partitioner = _partitioner_command(texts, job_files, reduces)
    output = texts.get("output")
    label = properties.text("mapreduce.job.name", "streaming")
    setup = TaskSetup(
        files=tuple(job_files.files),
        archives=job_files.archives,
        properties={
            "mapreduce.job.id": f"job_{time.strftime('%Y%m%d%H%M%S')}_{os.getpid() % 10000:04d}",
            "mapreduce.job.name": label,
            "mapreduce.job.user.name": getpass.getuser(),
            "mapreduce.input.fileinputformat.inputdir": ",".join(command_line.inputs)[:MAX_INPUT_LIST_CHARS],
            "mapreduce.output.fileoutputformat.outputdir": output or "",
            **properties.given,
            "mapreduce.job.reduces": str(reduces),
        },
        environment=command_line.environment,
        home=os.getcwd(),
        may_fail=not properties.is_true("stream.non.zero.exit.is.failure", True),
        reporter_prefix=properties.text("stream.stderr.reporter.prefix", "reporter:"),
    )
    reader = _reader(texts, properties)
    by_lines = isinstance(reader, KeyedLines) and reader.group > 0
    map_task = MapTask(
        mapper, setup, Output(), combiner=combiner, process_per_record=by_lines, partitioner=partitioner
    )
    step = replace(_step(texts, properties, map_task, reducer, reduces), reader=reader)
    attempts = max(properties.number(f"mapreduce.{stage}.maxattempts", 3, 1) for stage in ("map", "reduce"))
    inputs = [path for listed in _paths(command_line.inputs) for path in inputs_of(listed, hidden=hidden)]
    split_bytes = _nline_split_bytes(inputs) if by_lines else _split_bytes(properties)
    return StreamingPlan(
        job=Job(steps={"main": step}, name=label, side_files=job_files.side_files, max_attempts=attempts),
        inputs=inputs,
        output=re.sub("^file:(//|(?=/))", "", output) if output is not None else None,
        compress=_compression(properties),
        split_bytes=split_bytes,
        without_effect=properties.unused(),
        differences=_differences(command_line, properties, mapper, reader),
    )


def _differences(
    command_line: CommandLine, properties: _Properties, mapper: Program, reader: Any
) -> list[str]:
    texts = command_line.texts
    found = []
    if any("**" in text and not os.path.exists(text) for text in command_line.inputs):
        found.append("-input: ** matches any number of directories; Hadoop reads it as *")
    if _form(properties) == "rawbytes":
        found.append(
            "-io rawbytes: the mapper gets an empty key and the bare line, not Hadoop's serialised forms"
        )
    if mapper is identity and type(reader) is Lines and "KeyValue" not in _input_format(texts, properties):
        found.append("without a mapper program, lines pass unchanged; Hadoop puts each line's offset first")
    return found


def _step(
    texts: Mapping[str, str], properties: _Properties, task: MapTask, reducer: Program, reduces: int
) -> PlannedStep:
    """Return the job's only step; the map task is completed with how lines are cut and shuffled."""
    combiner = task.combiner
    partitioner = task.partitioner
    map_cut = _cut(properties, "map")
    reduce_cut = _cut(properties, "reduce")
    reducer_separator = _bytes(properties.text("stream.reduce.input.field.separator", "\t"))
    reads_keys_only = properties.has_format("reduce.input", KEY_ONLY)
    separator = _bytes(properties.text("mapreduce.output.textoutputformat.separator", "\t"))
    # The stream.reduce.* properties apply to programs, and not to Hadoop's built-in classes.
    if isinstance(reducer, tuple):
        passed_separator = reducer_separator
        output = Output(reduce_cut, separator)
    elif reducer is identity and not (map_cut.is_default and reduce_cut.is_default):
        passed_separator = separator
        output = Output()  # the key may contain tabs, so do not cut again
    else:
        passed_separator = b"\t"
        output = Output(separator=separator)
    combines = isinstance(combiner, tuple)
    combiner_cut = _combiner_cut(map_cut, reduce_cut, reducer_separator) if combines else KeyValue()
    cut = map_cut
    if reads_keys_only and (combines or isinstance(reducer, tuple)):
        cut = KeyOnly(map_cut.separator, map_cut.fields)
    if reads_keys_only and isinstance(reducer, tuple):
        combiner_cut = KeyOnly(reduce_cut.separator, reduce_cut.fields)
    partition = _partition("" if partitioner else texts.get("partitioner"), properties)
    shuffle = Shuffle(
        cut=cut,
        separator=passed_separator,
        sort_key=_sort_key(properties),
        partition=partial(partition, partitions=reduces) if reduces > 1 and not partitioner else None,
    )
    _check_output_format(texts, properties)
    # The engine's reducer type covers only reducers of a single key.
    reduce_task: Any = ReduceTask(reducer, task.setup, shuffle, output, has_partitioner=bool(partitioner))
    if (form := _form(properties)) != "text":
        if shuffle.sort_key or partitioner or partition.keywords["parts"] or task.process_per_record:
            raise UsageError(f"-io {form} does not support a partitioner, a comparator or NLineInputFormat")
        return _framed_step(form, (task.program, combiner, reducer), task.setup, reduces)
    if not reduces:
        return PlannedStep(mapper=replace(task, output=Output(map_cut, separator), combiner=None))
    before = reducer_separator if combines else b"\t"
    return PlannedStep(
        mapper=replace(task, shuffle=shuffle, combiner_separator=before, combiner_cut=combiner_cut),
        reducer=reduce_task,
        partitioner=Partitioner(partition) if reduces > 1 else None,
        partitions=reduces,
    )


def _cut(properties: _Properties, stage: str) -> KeyValue:
    """Return how the output lines of a "map" or "reduce" program fall into key and value."""
    if properties.has_format(f"{stage}.output", KEY_ONLY):
        return KeyValue(b"\n")  # no line contains it, so each is a key
    return KeyValue(
        properties.separator(f"stream.{stage}.output.field.separator"),
        properties.number(f"stream.num.{stage}.output.key.fields", 1, 1),
    )


def _combiner_cut(map_cut: KeyValue, reduce_cut: KeyValue, reducer_separator: bytes) -> KeyValue:
    """Return how a combiner's lines are cut: as a reducer's, unless that would only shorten the sorted key.

    Then the reducer reads the same lines either way, and Hadoop leaves the order of the ties open.
    """
    is_same_text = map_cut.separator == reduce_cut.separator == reducer_separator
    return map_cut if is_same_text and map_cut.fields > reduce_cut.fields else reduce_cut


def _form(properties: _Properties) -> str:
    """Return the format in which programs read and write."""
    names = {properties.word(f"stream.{one}", "text").lower().replace(KEY_ONLY, "text") for one in _STREAMS}
    if len(names) > 1 or not names <= {"text", *FORMS}:
        expected = f"all four streams must use the same format (text, {' or '.join(FORMS)})"
        raise UsageError(f"-io: {expected}; got: {', '.join(sorted(names))}")
    return names.pop()


def _framed_step(
    form: str, programs: tuple[Program | None, ...], setup: TaskSetup, reduces: int
) -> PlannedStep:
    words = [() if program in (identity, None) else program for program in programs]
    if not all(isinstance(program, tuple) for program in words):
        raise UsageError(f"-io {form}: only commands can read and write it")
    mapper, combiner, reducer = cast(list[tuple[str, ...]], words)
    reduce_task: Any = FramedReduceTask(form, reducer, setup, is_last=True)
    if not reduces:
        return PlannedStep(mapper=FramedMapTask(form, mapper, setup, is_last=True))
    map_task = FramedMapTask(form, mapper, setup, combiner=combiner)
    return PlannedStep(mapper=map_task, reducer=reduce_task, partitions=reduces)


def _paths(texts: list[str]) -> list[str]:
    """Split each list of paths at its commas, unless it is the name of a file."""
    return [path for text in texts for path in ([text] if os.path.exists(text) else split_paths(text))]


def _all_properties(command_line: CommandLine) -> dict[str, str]:
    found: dict[str, str] = {}
    for path in command_line.configurations:
        found |= _read_configuration(path)
    found |= command_line.properties
    if "numReduceTasks" in command_line.texts:
        if not (number := command_line.texts["numReduceTasks"]).isdecimal():
            raise UsageError(f"-numReduceTasks {number}: expected a whole number, at least 0")
        found["mapreduce.job.reduces"] = number
    if "io" in command_line.texts:
        found |= {f"stream.{stream}": command_line.texts["io"] for stream in _STREAMS}
    known = expanded({"mapreduce.job.user.name": getpass.getuser(), **found}, os.environ)
    return {name: known[name] for name in found}


def _read_configuration(path: str) -> dict[str, str]:
    """Read a file of properties as Hadoop writes them."""
    from xml.etree import ElementTree

    try:
        tree = ElementTree.parse(path)
    except (OSError, ElementTree.ParseError) as error:
        raise UsageError(f"-conf {path}: cannot be read: {error}") from None
    pairs = ((one.findtext("name") or "", one.findtext("value") or "") for one in tree.iter("property"))
    return {new_name(name.strip()): value for name, value in pairs}


def _bytes(text: str) -> bytes:
    """Return a separator; in a shell without $'\\t' people write \\t."""
    return {"\\t": "\t", "\\001": "\1", "\\u0001": "\1"}.get(text, text).encode("utf-8", "surrogateescape")


def _program(text: str | None, job_files: JobFiles, properties: _Properties, stage: str) -> Program:
    if text is None or _is_class(text, "IdentityMapper", "IdentityReducer", "Mapper", "Reducer"):
        return identity
    if text.lower() == "aggregate":
        return aggregate
    if _is_class(text, "FieldSelectionMapReduce", "FieldSelectionMapper", "FieldSelectionReducer"):
        return FieldSelection.of(
            properties.separator("mapreduce.fieldsel.data.field.separator"),
            properties.text(f"mapreduce.fieldsel.{stage}.output.key.value.fields.spec", "0-:"),
            stage == "reduce",
        )
    if text.startswith("org.apache.hadoop."):
        raise UsageError(f"{text}: this Java class is not supported")
    return job_files.command(text)


def _is_class(text: str, *names: str) -> bool:
    package, _, name = text.rpartition(".")
    return name in names and (not package or package.startswith("org.apache.hadoop."))


def _sort_key(properties: _Properties) -> SortKey | None:
    comparator = properties.word("mapreduce.job.output.key.comparator.class")
    options = properties.text("mapreduce.partition.keycomparator.options")
    if not comparator or _is_class(comparator, "Text$Comparator"):
        return None
    if not _is_class(comparator, COMPARATOR):
        raise UsageError(f"the comparator {comparator} is not supported; use {COMPARATOR}")
    parts = parse_key_parts(options)
    return SortKey(parts, properties.separator(_SEPARATOR)) if parts else None


def _partitioner_command(texts: Mapping[str, str], job_files: JobFiles, reduces: int) -> tuple[str, ...]:
    """Return the command of a -partitioner that is a program, else ()."""
    text = texts.get("partitioner", "")
    is_command = " " in text.strip() or os.path.isfile(text) or os.path.normpath(text) in job_files.side_files
    return (*job_files.command(text), str(reduces)) if is_command else ()


def _partition(partitioner: str | None, properties: _Properties) -> Any:
    """Return the function that computes a key's partition."""
    partitioner = partitioner or properties.word("mapreduce.job.partitioner.class")
    options = properties.text("mapreduce.partition.keypartitioner.options")
    count = properties.number("num.key.fields.for.partition", 0)
    separator = properties.separator(_SEPARATOR)
    if not partitioner or _is_class(partitioner, "HashPartitioner"):
        return partial(partition_of, parts=(), separator=separator)
    if not _is_class(partitioner, PARTITIONER):
        raise UsageError(f"-partitioner {partitioner}: expected HashPartitioner, {PARTITIONER} or a program")
    parts = (KeyPart(end=count),) if count else parse_key_parts(options) or (KeyPart(),)
    return partial(partition_of, parts=parts, separator=separator)


def _reader(texts: Mapping[str, str], properties: _Properties) -> Any:
    """Return the reader of the input."""
    if "inputreader" in texts:
        return _xml_reader(texts["inputreader"], properties)
    name = _input_format(texts, properties)
    if not _is_class(name, *_INPUT_FORMATS):
        raise UsageError(f"-inputformat {name} is not supported; choose one of {', '.join(_INPUT_FORMATS)}")
    separator: bytes | None = properties.separator("stream.map.input.field.separator")
    if properties.is_true("stream.map.input.ignoreKey", _is_class(name, "TextInputFormat")):
        separator = None
    reader = KeyedLines(
        separator,
        key_only=properties.has_format("map.input", KEY_ONLY),
        as_pairs=properties.has_format("map.input", "typedbytes"),
    )
    if _is_class(name, "NLineInputFormat"):
        return replace(reader, group=properties.number("mapreduce.input.lineinputformat.linespermap", 1, 1))
    if _is_class(name, "KeyValueTextInputFormat"):
        key_ends_at = properties.separator("mapreduce.input.keyvaluelinerecordreader.key.value.separator")[:1]
        reader = replace(reader, key_ends_at=key_ends_at)
    passes_lines = reader.key_ends_at == separator and not (reader.key_only or reader.as_pairs)
    return Lines() if passes_lines else reader


def _input_format(texts: Mapping[str, str], properties: _Properties) -> str:
    return texts.get("inputformat") or properties.word("mapreduce.job.inputformat.class", "TextInputFormat")


def _xml_reader(text: str, properties: _Properties) -> BetweenMarks:
    name, *given = re.split(r",(?!\d*\})", text)  # not within a pattern's {1,2}
    settings = {key: properties.text(f"stream.recordreader.{key}") for key in ("begin", "end", "slowmatch")}
    settings |= dict(setting.partition("=")[::2] for setting in given)
    begin = settings["begin"].encode()
    end = settings["end"].encode()
    if name.rpartition(".")[2] not in ("StreamXmlRecord", "StreamXmlRecordReader") or not (begin and end):
        raise UsageError(f"-inputreader {text}: only StreamXmlRecord,begin=…,end=… is supported")
    if settings["slowmatch"].strip().lower() != "true":
        return BetweenMarks(begin, end)
    for mark in (begin, end):
        try:
            re.compile(mark)
        except re.error as error:
            raise UsageError(
                f"-inputreader {text}: with slowmatch, {mark.decode()!r} must be a regular expression in "
                f"Python's syntax: {error}"
            ) from None
    return BetweenPatterns(begin, end)


def _check_output_format(texts: Mapping[str, str], properties: _Properties) -> None:
    name = texts.get("outputformat") or properties.word(
        "mapreduce.job.outputformat.class", "TextOutputFormat"
    )
    if not _is_class(name, "TextOutputFormat"):
        raise UsageError(f"-outputformat {name}: only TextOutputFormat is supported")


def _compression(properties: _Properties) -> str | None:
    codec = properties.word("mapreduce.output.fileoutputformat.compress.codec", "DefaultCodec")
    if not properties.is_true("mapreduce.output.fileoutputformat.compress"):
        return None
    name = codec.rpartition(".")[2]
    if name not in _CODECS:
        raise UsageError(f"output cannot be compressed with {codec}; choose GzipCodec or ZStandardCodec")
    return _CODECS[name]


def _split_bytes(properties: _Properties) -> int:
    least = properties.number("mapreduce.input.fileinputformat.split.minsize", 1)
    most = properties.number("mapreduce.input.fileinputformat.split.maxsize", DEFAULT_SPLIT_BYTES, 1)
    return max(least, most)


def _nline_split_bytes(inputs: list[str]) -> int:
    """Return a small split size: with NLineInputFormat a short line usually stands for much work."""
    patterns = [pattern for given in inputs for pattern in (given, os.path.join(given, "**"))]
    paths = {path for pattern in patterns for path in glob.glob(pattern, recursive=True)}
    size_bytes = sum(map(os.path.getsize, filter(os.path.isfile, paths)))
    return max(MIN_SPLIT_BYTES, size_bytes // NLINE_TASKS)


# -- globs ----------------------------------------------------------------------------------------------
#
# Translate Hadoop's input patterns into inputs of the engine.
#
# Hadoop's globs differ from Python's: `{a,b}` lists alternatives, `[^a]` negates, a backslash escapes, a
# wildcard also matches a leading dot, and a match whose own name begins with `_` or `.` is no input. A
# pattern is passed on where the engine would find the same files; otherwise its matches are.

_SPECIAL = re.compile(r"\\(.)|\[\^?(\]?(?:\\.|[^]\\])*)\]", re.DOTALL)
_ESCAPED_BRACES = {"\\{": "\0(", "\\}": "\0)", "\\,": "\0;"}  # no path has a zero byte


def inputs_of(path: str, *, hidden: Hidden = False) -> list[str]:
    """Return the engine's inputs for one path or pattern of -input.

    Args:
        hidden: Names that begin with "." or "_" are read too.

    Raises:
        InputError: only hidden names match, or a server cannot be listed.
    """
    path = re.sub("^file:(//|(?=/))", "", path)
    if os.path.exists(path):
        return [path]
    patterns = [one if is_web(one) else _translated(one) for one in _alternatives(path)]
    if path.startswith(("ring:", "peers:")):  # only peers can list it
        visible = [re.sub(r"(?<=[:/])\*(?=(\.[^/]*)?$)", "[!_.]*", one) for one in patterns]
        return patterns if hidden else visible
    # On a web server, a missing alternative is an error: fsspec cannot tell it from a failed request.
    if is_web(path) or (len(patterns) == 1 and not glob.has_magic(patterns[0])):
        return patterns
    inputs: list[str] = []
    has_matches = False
    for pattern in patterns:
        matches, kept = _matches(pattern, hidden)
        has_matches = has_matches or bool(matches)
        inputs += [pattern] if kept and kept == matches else kept
    if has_matches and not inputs:
        raise InputError(f'{shown(path)}: all names that match begin with "." or "_"; they need --hidden')
    return inputs or patterns  # the engine reports that nothing matches


def _alternatives(path: str) -> list[str]:
    for escaped, stand_in in _ESCAPED_BRACES.items():
        path = path.replace(escaped, stand_in)
    paths = expand_braces(path)
    for escaped, stand_in in _ESCAPED_BRACES.items():
        paths = [one.replace(stand_in, escaped) for one in paths]
    return paths


def _translated(pattern: str) -> str:
    def translate(found: re.Match[str]) -> str:
        if found[1] is not None:
            return glob.escape(found[1])
        members = re.sub(r"\\(.)", r"\1", found[2])
        return f"[!{members}]" if found[0].startswith("[^") else f"[{members}]"

    return _SPECIAL.sub(translate, pattern)


def _matches(pattern: str, hidden: Hidden) -> tuple[list[str], list[str]]:
    """Return what the engine would match, and what Hadoop would read."""
    is_recursive = "**" in pattern  # Hadoop has no such wildcard; here it has the engine's meaning
    if is_url(pattern):
        from mapreduce.records.inputs.remote_files import matching_urls, remote_files

        matches = candidates = matching_urls(pattern)
        if is_recursive and matches:
            files = remote_files(pattern, hidden, Remarks())
            matches = candidates = [file.name or file.url for file in files]
        elif hidden is not True and not is_hidden(
            _parts(pattern)[-1]
        ):  # naming each file would cost a request each
            matches = [url for url in matches if not is_bookkeeping(_parts(url)[-1])] or matches
    elif is_recursive:
        found = local_files(pattern, "", hidden, Remarks()) if glob.glob(pattern, recursive=True) else []
        matches = candidates = [file.path for file in found]
    else:
        matches, candidates = (sorted(glob.glob(pattern, include_hidden=dots)) for dots in (False, True))
    if hidden is True or is_hidden(_parts(pattern)[-1]):  # the user asks for such names
        return matches, candidates
    # Below `**`, hidden directories are skipped too.
    first = next((index for index, part in enumerate(_parts(pattern)) if "**" in part), -1)
    return matches, [
        path for path in candidates if not Remarks().leaves_out(_parts(path)[first:], hidden, path)
    ]


def _parts(path: str) -> list[str]:
    return (links_of(path)[0] if is_url(path) else path).rstrip("/").split("/")

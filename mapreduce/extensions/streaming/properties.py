"""Hadoop's configuration properties: their old and new names, and what each means here.

Scripts find them in the environment, with an underscore for each character that is no letter or digit,
under every name that a release of Hadoop has given them.
"""

from __future__ import annotations

import re
from collections.abc import Mapping

from mapreduce.errors import UsageError

# Each line: the name since Hadoop 2, then older ones.
_NAMES = """
fs.defaultFS fs.default.name
mapreduce.cluster.local.dir mapred.local.dir
mapreduce.fieldsel.data.field.separator mapred.data.field.separator
mapreduce.fieldsel.map.output.key.value.fields.spec map.output.key.value.fields.spec
mapreduce.fieldsel.reduce.output.key.value.fields.spec reduce.output.key.value.fields.spec
mapreduce.input.fileinputformat.inputdir mapred.input.dir
mapreduce.input.fileinputformat.split.maxsize mapred.max.split.size
mapreduce.input.fileinputformat.split.minsize mapred.min.split.size
mapreduce.input.keyvaluelinerecordreader.key.value.separator key.value.separator.in.input.line
mapreduce.input.lineinputformat.linespermap mapred.line.input.format.linespermap
mapreduce.input.linerecordreader.line.maxlength mapred.linerecordreader.maxlength
mapreduce.input.pathFilter.class mapred.input.pathFilter.class
mapreduce.job.cache.archives mapred.cache.archives
mapreduce.job.cache.files mapred.cache.files
mapreduce.job.cache.local.archives mapred.cache.localArchives
mapreduce.job.cache.local.files mapred.cache.localFiles
mapreduce.job.combine.class mapreduce.combine.class mapred.combiner.class
mapreduce.job.id mapred.job.id
mapreduce.job.inputformat.class mapreduce.inputformat.class mapred.input.format.class
mapreduce.job.jvm.numtasks mapred.job.reuse.jvm.num.tasks
mapreduce.job.local.dir job.local.dir
mapreduce.job.map.class mapreduce.map.class mapred.mapper.class
mapreduce.job.maps mapred.map.tasks
mapreduce.job.name mapred.job.name
mapreduce.job.output.group.comparator.class mapred.output.value.groupfn.class
mapreduce.job.output.key.class mapred.output.key.class
mapreduce.job.output.key.comparator.class mapred.output.key.comparator.class
mapreduce.job.output.value.class mapred.output.value.class
mapreduce.job.outputformat.class mapreduce.outputformat.class mapred.output.format.class
mapreduce.job.partitioner.class mapreduce.partitioner.class mapred.partitioner.class
mapreduce.job.priority mapred.job.priority
mapreduce.job.queuename mapred.job.queue.name
mapreduce.job.reduce.class mapreduce.reduce.class mapred.reducer.class
mapreduce.job.reduce.slowstart.completedmaps mapred.reduce.slowstart.completed.maps
mapreduce.job.reduces mapred.reduce.tasks
mapreduce.job.skiprecords mapred.skip.on
mapreduce.job.user.name user.name
mapreduce.job.working.dir mapred.working.dir
mapreduce.map.input.file map.input.file
mapreduce.map.input.length map.input.length
mapreduce.map.input.start map.input.start
mapreduce.map.java.opts mapred.map.child.java.opts
mapreduce.map.maxattempts mapred.map.max.attempts
mapreduce.map.memory.mb mapred.job.map.memory.mb
mapreduce.map.output.compress mapred.compress.map.output
mapreduce.map.output.compress.codec mapred.map.output.compression.codec
mapreduce.map.output.key.class mapred.mapoutput.key.class
mapreduce.map.output.key.field.separator map.output.key.field.separator
mapreduce.map.output.value.class mapred.mapoutput.value.class
mapreduce.map.speculative mapred.map.tasks.speculative.execution
mapreduce.output.fileoutputformat.compress mapred.output.compress
mapreduce.output.fileoutputformat.compress.codec mapred.output.compression.codec
mapreduce.output.fileoutputformat.compress.type mapred.output.compression.type
mapreduce.output.fileoutputformat.outputdir mapred.output.dir
mapreduce.output.textoutputformat.separator mapred.textoutputformat.separator
mapreduce.partition.keycomparator.options mapred.text.key.comparator.options
mapreduce.partition.keypartitioner.options mapred.text.key.partitioner.options
mapreduce.reduce.java.opts mapred.reduce.child.java.opts
mapreduce.reduce.maxattempts mapred.reduce.max.attempts
mapreduce.reduce.memory.mb mapred.job.reduce.memory.mb
mapreduce.reduce.speculative mapred.reduce.tasks.speculative.execution
mapreduce.task.attempt.id mapred.task.id
mapreduce.task.id mapred.tip.id
mapreduce.task.io.sort.factor io.sort.factor
mapreduce.task.io.sort.mb io.sort.mb
mapreduce.task.ismap mapred.task.is.map
mapreduce.task.output.dir mapred.work.output.dir
mapreduce.task.partition mapred.task.partition
mapreduce.task.timeout mapred.task.timeout
stream.num.reduce.output.key.fields stream.num.reduce.output.fields
"""
_ROWS = [line.split() for line in _NAMES.split("\n") if line]
NEW_NAMES = {old: names[0] for names in _ROWS for old in names[1:]}
_ALL_NAMES = {names[0]: tuple(names) for names in _ROWS}

MAX_DEPTH = 20  # of references in a value
MAX_VALUE_CHARS = 128 << 10  # Linux passes no longer variable to a program
_REFERENCE = re.compile(r"\$\{([^}$ ]+)\}")
_VARIABLE = re.compile(r"env\.([^:-]+)(:?-)?(.*)")

# Unsupported properties that change the result in Hadoop, with the reason.
CHANGE_RESULTS = {
    "mapreduce.input.linerecordreader.line.maxlength": "long lines are never skipped",
    "mapreduce.input.pathFilter.class": "it names a Java class; name the files in -input",
    "mapreduce.job.combine.class": "it names a Java class; use -combiner",
    "mapreduce.job.map.class": "it names a Java class; use -mapper",
    "mapreduce.job.reduce.class": "it names a Java class; use -reducer",
    "mapreduce.job.skiprecords": "records are never skipped; skip them in the script",
    "mapreduce.output.basename": "parts are always called part-00000 and so on",
    "stream.io.identifier.resolver.class": "it names a Java class; -io takes text, rawbytes or typedbytes",
    "textinputformat.record.delimiter": "lines are records; see -inputreader StreamXmlRecord,begin=…,end=…",
}


def new_name(name: str) -> str:
    """Return what Hadoop calls a property today."""
    return NEW_NAMES.get(name, name)


def names_of(name: str) -> tuple[str, ...]:
    """Return all names of a property, given any of them."""
    return _ALL_NAMES.get(new_name(name), (name,))


def expanded(properties: Mapping[str, str], environment: Mapping[str, str]) -> dict[str, str]:
    """Replace `${name}`, `${env.NAME}` and `${env.NAME:-default}` in all values; unknown names stay.

    Raises:
        UsageError: references form a circle of several properties, or are nested too deeply.
    """

    def resolved(reference: re.Match[str]) -> str:
        variable = _VARIABLE.fullmatch(reference[1])
        if variable is None:
            return properties.get(new_name(reference[1]), reference[0])
        name, mark, default = variable.groups()
        if mark == ":-":
            return environment.get(name) or default
        return environment.get(name, default if mark else reference[0])

    def value_of(name: str) -> str:
        text = properties[name]
        if name in map(new_name, _REFERENCE.findall(text)):  # Hadoop leaves such a value as it is
            return text
        for _ in range(MAX_DEPTH):
            before, text = text, _REFERENCE.sub(resolved, text)
            if text == before or len(text) > MAX_VALUE_CHARS:
                break
        if any(new_name(inner) in properties for inner in _REFERENCE.findall(text)):
            raise UsageError(f"-D {name}: its references are nested too deeply; does it refer to itself?")
        return text

    return {name: value_of(name) for name in properties}


def as_environment(properties: Mapping[str, str]) -> dict[str, str]:
    """Return the environment variables by which scripts find properties, under all their names."""
    pairs = properties.items()
    return {re.sub(r"[^0-9A-Za-z]", "_", name): value for given, value in pairs for name in names_of(given)}

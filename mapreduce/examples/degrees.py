"""In- and out-degree of every node of a directed graph.

ringreduce run degrees edges.txt -o degrees

Each input line is an edge: `from` and `to`, separated by tabs, commas, semicolons or spaces.  A weight, time
or attributes may follow.  Lines that begin with # or % are comments.  A repeated edge counts twice.  Other
lines, and a header such as `source,target`, are skipped and counted.  A header that could be an edge, such as
`node_1,node_2` or the size line of a Matrix Market file, is read as one: put # before it.  A warning names
such a line if numbers follow it.  A file with row numbers, as pandas writes by default, is refused.
"""

import csv
import re
import sys
from collections.abc import Iterable, Iterator

from ringreduce import Job, JobError, task

Degrees = tuple[int, int]  # edges that come in, edges that go out
# Two numbers, or two names before networkx's attributes: what follows them may contain any separator.
SPACED = re.compile(r"\d+ +\d+(\s|$)|[^\s,;]+ [^\s,;]+ \{")
HEADER = re.compile(
    r"(source|src|from)([_ ]?(node|id))*,(target|dst|destination|to)([_ ]?(node|id))*"
    r"|source(?P<noun>_[a-z]{3,}),target(?P=noun)|(numeric_)?id_?1,(numeric_)?id_?2"
    r"|follower(_id)?,follow(ee|ed|ing)(_id)?|citing,cited|parent,child|sender,(receiver|recipient)",
    re.IGNORECASE,
)
# For warnings only: the first edge that this process has read of each file, and files with a second one.
first_edges: dict[str, tuple[str, str]] = {}
begun: set[str] = set()


def edge_of(line: str) -> tuple[str, str] | None:
    """Return the two ends of the edge on this line, None for a comment or an empty line."""
    source, _, target = line.partition("\t" if "\t" in line else " ")
    if source.isalnum() and target.isalnum() and target[0] not in "tTdDiIfFcCrR":  # most lines; no HEADER
        return source, target
    return edge_in_any_format(line)


def edge_in_any_format(line: str) -> tuple[str, str] | None:
    line = line.strip(" \r\n")  # a tab at the end says that a cell is empty
    if not line.strip() or line.strip('"').startswith(("#", "%")):
        return None
    separator = None if SPACED.match(line) else next((one for one in "\t,;" if one in line), None)
    if separator == "," and 0 <= line.find(";") < line.find(","):  # the comma is a decimal one
        separator = ";"
    if '"' in line:
        ends = next(csv.reader([line], delimiter=separator or " ", skipinitialspace=True))
    else:
        ends = line.split(separator)
    source, target = (end.strip() for end in (*ends, "")[:2])
    if not source and len(ends) > 2 and HEADER.fullmatch(f"{target},{ends[2].strip()}"):
        raise JobError(f"{task.input_path}: the first column holds row numbers; save it with index=False")
    if not (source and target) or HEADER.fullmatch(f"{source},{target}"):
        task.counters["lines left out"] += 1
        task.report_skipped("not an edge")
        return None
    return source, target


def warn_of_header(edge: tuple[str, str]) -> None:
    """Warn if the first edge of a file is between words, and the second between numbers."""
    first = first_edges.setdefault(task.input_path, edge)
    if first is edge:
        return
    begun.add(task.input_path)
    if all(map(str.isdigit, edge)) and not any(map(str.isdigit, first)):
        header = f"{task.input_path}: {' '.join(first)}"
        print(f"warning: {header} is read as an edge; if it is a header, put # before it", file=sys.stderr)


def mapper(line: str) -> Iterator[tuple[str, Degrees]]:
    edge = edge_of(line)
    if edge is not None:
        if task.input_path not in begun:
            warn_of_header(edge)
        source, target = edge
        yield source, (0, 1)
        yield target, (1, 0)


def reducer(node: str, degrees: Iterable[Degrees]) -> Iterator[tuple[str, Degrees]]:
    incoming = outgoing = 0
    for more_incoming, more_outgoing in degrees:
        incoming += more_incoming
        outgoing += more_outgoing
    yield node, (incoming, outgoing)


job = Job(mapper=mapper, combiner=reducer, reducer=reducer, name="degrees")

if __name__ == "__main__":
    job.main()

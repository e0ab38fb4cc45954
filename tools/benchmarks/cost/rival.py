"""The jobs of `script.py` with GNU sort or DuckDB: `python rival.py JOB OUTPUT LINES NAMES`."""

from __future__ import annotations

import os
import sys

AS_LINES = "header false, delimiter '\x01', quote '', escape ''"
QUERIES = {
    "join": "select a.line || b.line[4:] from lines a join names b on a.line[:3] = b.line[:3]",
    "group": "select max(line) from lines group by line[:3]",
    "convert": "select line[:10] as id, line[12:] as text, length(line) as size from lines",
}


def main(job: str, output: str, lines: str, names: str) -> None:
    os.mkdir(output)
    if job == "sort":
        words = ["sort", "-S", "1G", "-T", ".", "-o", f"{output}/part-00000", lines]
        os.execvpe("sort", words, os.environ | {"LC_ALL": "C"})
    import duckdb

    duckdb.sql("set memory_limit = '1GB'")
    for view, path in (("lines", lines), ("names", names)):
        table = duckdb.read_csv(path, columns={"line": "text"}, sep="\x01", quotechar="", auto_detect=False)
        table.create_view(view)
    form = "format parquet, compression zstd" if job == "convert" else AS_LINES
    duckdb.sql(f"copy ({QUERIES[job]}) to '{output}/part-00000' ({form})")


if __name__ == "__main__":
    main(*sys.argv[1:])

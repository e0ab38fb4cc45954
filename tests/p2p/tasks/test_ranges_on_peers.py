"""One partition uses the slots of all peers on its machine."""

from __future__ import annotations

import sys
from pathlib import Path

import pytest

from mapreduce.packing.user_code import finding
from mapreduce.packing.user_code.code import replace_job
from mapreduce.system.machine import usable_cores
from p2p import LocalSwarm
from tests.mapreduce.tasks.ranges.test_parallel import HEAD, KEYS, MANY_TYPES, NEVER_CUT, TAIL, Run

SILENT = MANY_TYPES.replace('print("key", key)', "")
# A reducer that can be divided does not fork.
NEVER_DIVIDED = "\noptions['partitions'] = 1\n"


@pytest.mark.slow
@pytest.mark.skipif(sys.platform != "linux" or usable_cores() < 2, reason="needs forks and two cores")
def test_peers_give_the_same_bytes_on_several_cores_even_after_a_job_with_threads(tmp_path: Path) -> None:
    try:
        expected = Run(tmp_path, SILENT, 1).seen
        with LocalSwarm(peers=2, slots=1) as swarm:
            for number, source in enumerate((SILENT, NEVER_CUT["a thread"], SILENT)):
                path, output = tmp_path / f"job{number}.py", tmp_path / f"result{number}"
                path.write_text(HEAD + source + NEVER_DIVIDED + TAIL)
                job, code, _ = finding.load(str(path), {})
                with swarm.submit(job, lines=map(str, range(KEYS)), code=code, out_format="text") as handle:
                    result = handle.result(120)
                    result.save(output)
                    counters = {name: n for name, n in result.counters.items() if not name.startswith("pid ")}
                    assert (len(result.counters) - len(counters) > 1) == (source is SILENT)
                if source is SILENT:
                    assert {file.name: file.read_bytes() for file in output.iterdir()} == expected["files"]
                    assert counters == expected["counters"]
    finally:
        replace_job()

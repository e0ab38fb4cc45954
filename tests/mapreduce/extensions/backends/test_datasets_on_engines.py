"""The dataset examples give the embedded engine's bytes.

`python -m tools.checks.engines` runs them on real ones.
"""

from __future__ import annotations

import json
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
import ringreduce

from mapreduce.examples import datasets
from mapreduce.examples.datasets import embeddings, kmeans, near_duplicates, pagerank, sessions
from tests.mapreduce.extensions.backends.conftest import ENGINE
from tools.checks.engines.samples import KINDS, sample_input

real_engine = pytest.mark.skipif(not ENGINE, reason="runs many jobs: python -m tools.checks.engines dask")
FAKE_MODEL = """
import numpy
class SentenceTransformer:
    def __init__(self, name): self.device = "cpu"
    def encode(self, texts, **options): return numpy.array([[len(text) / 7, 1.0] for text in texts])
"""


def centres(inputs: Path, output: Path) -> None:
    (inputs / "points").write_text("".join(f"{at % 3 * 10 + at / 500},{at % 7}\n" for at in range(300)))
    output.mkdir()
    (output / "centres").write_bytes(kmeans.kmeans(str(inputs), 3, tolerance=1.0).tobytes())


def documents(inputs: Path, output: Path) -> None:
    texts = (" ".join(f"w{at % 20}x{word}" for word in range(12)) for at in range(50))
    lines = (json.dumps({"id": at, "text": text}) + "\n" for at, text in enumerate(texts))
    (inputs / "corpus.jsonl").write_text("".join(lines))
    near_duplicates.remove_near_duplicates(str(inputs), str(output))


def ranks(inputs: Path, output: Path) -> None:
    (edges,) = sample_input("pagerank", 6_000, inputs)
    pagerank.pagerank(edges, tolerance=0.4).write(output)


def visits(inputs: Path, output: Path) -> None:
    sessions.write_sessions(sample_input("log_hits", 10_000, inputs)[0], str(output))


def vectors(inputs: Path, output: Path) -> None:
    """A module beside the program stands in for the model's library."""
    (inputs.parent / "sentence_transformers.py").write_text(FAKE_MODEL)
    (inputs / "text").write_text("\n\n".join(f"paragraph {at}" for at in range(100)))
    embeddings.embeddings(str(inputs), gpu=False).keep("embeddings").write(output)


EXAMPLES: dict[str, Callable[[Path, Path], None]] = {
    "embeddings": vectors,
    "kmeans": centres,
    "near_duplicates": documents,
    "pagerank": ranks,
    "sessions": visits,
}


def test_every_example_is_checked_on_the_engines() -> None:
    folder = Path(datasets.__file__).parent
    for directory, checked in ((folder, EXAMPLES), (folder.parent, KINDS)):
        assert {path.stem for path in directory.glob("[a-z]*.py")} == checked.keys()


@pytest.mark.slow
@pytest.mark.parametrize(
    "example", [name if name == "sessions" else pytest.param(name, marks=real_engine) for name in EXAMPLES]
)
def test_a_dataset_example_gives_the_embedded_engines_bytes(on: Any, tmp_path: Path, example: str) -> None:
    (tmp_path / "in").mkdir()
    found = []
    for name, where in (("here", None), ("there", on)):
        with ringreduce.session(on=where, keep_in=tmp_path / f"kept-{name}", split_bytes=4_000, partitions=2):
            EXAMPLES[example](tmp_path / "in", tmp_path / name)
        found.append({path.name: path.read_bytes() for path in (tmp_path / name).iterdir()})
    assert any(found[0].values())
    assert found[1] == found[0]

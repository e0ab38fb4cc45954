"""List the manual's claims, or draw some at random, to check them against the product.

A claim is a sentence, a table row or a code block. The seed and the text decide a draw.
"""

import random
import re
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import click

ROOT = Path(__file__).resolve().parents[1]
_BLOCK = re.compile(
    r"""
      (?P<skipped> ^\#.* | ^\|.*\n\|[-:|\ ]+$ | ^```\{(?s:.*?)^``` )  # headings, table heads, directives
    | (?P<whole> ^\ *```(?s:.*?)^\ *``` | ^\|.* )
    | (?P<prose> ^.+ (?: \n(?!\ *```|\||\ *-\ |\ *\d+\.\ ) .+ )* )
    """,
    re.MULTILINE | re.VERBOSE,
)
_LIST_MARK = re.compile(r"^ *(-|\d+\.) ")
_SENTENCE = re.compile(r"(?=\S)(?:`[^`]*`|.)+?(?:[.?!](?= )|$)")


@dataclass(frozen=True, slots=True)
class Claim:
    line: int  # where its paragraph, row or block begins
    text: str


def claims_of(markdown: str) -> Iterator[Claim]:
    for block in _BLOCK.finditer(markdown):
        line = markdown.count("\n", 0, block.start()) + 1
        if block["whole"]:
            yield Claim(line, block["whole"])
        elif block["prose"]:
            prose = " ".join(_LIST_MARK.sub("", block["prose"]).split())
            yield from (Claim(line, sentence) for sentence in _SENTENCE.findall(prose))


@click.command(help=__doc__)
@click.argument("pages", nargs=-1, type=click.Path(exists=True, dir_okay=False, path_type=Path))
@click.option("--draw", type=click.IntRange(min=1), help="How many to draw. Default: list all.")
@click.option("--seed", default="0", help="Any text, such as the commit that is checked.")
def main(pages: tuple[Path, ...], draw: int | None, seed: str) -> None:
    pages = pages or (ROOT / "README.md", *sorted(ROOT.glob("docs/*.md")))
    claims = [(page, claim) for page in pages for claim in claims_of(page.read_text(encoding="utf-8"))]
    if draw:
        random.Random(seed).shuffle(claims)
    for number, (page, claim) in enumerate(claims[:draw], 1):
        click.echo(f"{number}. {page.name}:{claim.line}: {claim.text}")


if __name__ == "__main__":
    main()

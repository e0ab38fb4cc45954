from click.testing import CliRunner

from tools.claims import Claim, claims_of, main

PAGE = """\
# Title

It takes 0.5 s. Run `a . b`
twice:
```sh
# a comment

ls
```

| option | meaning |
|---|--:|
| `-j` | jobs. Many |

1. First
2. Second.

```{toctree}
why
```
"""


def test_sentences_rows_and_blocks_are_claims_and_headings_are_not():
    assert list(claims_of(PAGE)) == [
        Claim(3, "It takes 0.5 s."),
        Claim(3, "Run `a . b` twice:"),
        Claim(5, "```sh\n# a comment\n\nls\n```"),
        Claim(13, "| `-j` | jobs. Many |"),
        Claim(15, "First"),
        Claim(16, "Second."),
    ]


def test_a_longer_draw_with_the_same_seed_continues_the_shorter_one():
    def draw(count, seed):
        return CliRunner().invoke(main, ["--draw", count, "--seed", seed], catch_exceptions=False).output

    assert draw("50", "a").startswith(draw("40", "a") + "41. ")
    assert draw("40", "a") != draw("40", "b")

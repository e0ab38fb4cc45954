"""Draws a join of files with some verbs and an ending. Plain Python computes what it must give.

The sizes of partitions are made tiny, so that a few hundred lines are large files. A filter may leave a join
of a few rows, which must stay one part.
"""

import json
import operator
from collections import defaultdict
from functools import partial
from pathlib import Path
from random import Random

import ringreduce as rr

PARTITION_BYTES = 6_000
WIDE_TASK_BYTES = 3_000
SUMS = {"price": ("sum", "price"), "n": "count"}


def sale(line):
    number, shop, item, price, note = line.split(",")
    return {
        "id": int(number),
        "shop": shop,
        "item": int(item) if item else None,
        "price": int(price),
        "note": note,
    }


def article(line):
    item, weight, title = line.split(",")
    return {"item": int(item), "weight": int(weight), "title": title}


def is_below(row, column, limit):
    return row[column] < limit


def texts(rows):
    return sorted(json.dumps(row, sort_keys=True) for row in rows)


class Query:
    """A `dataset` and its `ending`. Its `rows` are plain Python's, and its `words` describe it."""

    def __init__(self, seed):
        self.random = random = Random(seed)
        self.is_small = random.random() < 0.4
        self.words = [f"seed {seed}", "small" * self.is_small]
        self._write_files()
        self.dataset, self.rows = self._joined(random.choice(["lines", "lines", "csv", "mixed"]))
        middles = ["none", "select", "map", "filter", "aggregate", "aggregate", "reduce_by_key", "pairs"]
        self._choose(middles, self._middle)
        self.has_columns = bool(self.rows) and type(self.rows[0]) is dict
        endings = ["collect", "take", "limit", "keep", "write", "sort", "count"]
        self.ending = self._choose(endings + ["top", "top", "write_csv"] * self.has_columns, str)

    def _choose(self, names, apply):
        self.words.append(self.random.choice(names))
        return apply(self.words[-1])

    def _write_files(self):
        draw = self.random.randrange
        items = [draw(70) if draw(20) else "" for _ in range(400)]
        self.sales = [f"{n},s{draw(90)},{item},{draw(4)},{'x' * 20}" for n, item in enumerate(items)]
        self.articles = [f"{draw(80)},{n},t{'y' * 12}" for n in range(60)]
        for name, head, lines in (
            ("sales", "id,shop,item,price,note", self.sales),
            ("articles", "item,weight,title", self.articles),
        ):
            Path(f"{name}.txt").write_text("".join(f"{line}\n" for line in lines))
            Path(f"{name}.csv").write_text("".join(f"{line}\n" for line in (head, *lines)))

    def _joined(self, form):
        how = self.random.choice(["inner", "inner", "left", "outer"])
        self.words += [form, how]
        self.left = rr.read_csv("sales.csv") if form == "csv" else rr.read("sales.txt").map(sale)
        self.right = rr.read("articles.txt").map(article) if form == "lines" else rr.read_csv("articles.csv")
        sales, articles = list(map(sale, self.sales)), list(map(article, self.articles))
        if self.is_small:
            few_sales, few_articles = (
                partial(is_below, column="id", limit=14),
                partial(is_below, column="weight", limit=18),
            )
            self.left, self.right = self.left.filter(few_sales), self.right.filter(few_articles)
            sales, articles = list(filter(few_sales, sales)), list(filter(few_articles, articles))
        self.matches = [(one, other) for one in sales for other in articles if one["item"] == other["item"]]
        blank = dict.fromkeys([*sales[0], *articles[0]])
        rows = [one | other for one, other in self.matches]
        matched = [row for match in self.matches for row in match]
        unmatched = {"inner": [], "left": sales, "outer": sales + articles}[how]
        rows += [blank | row for row in unmatched if row not in matched]
        return self.left.join(self.right, "item", how=how), rows

    def _middle(self, verb):
        rows, dataset = self.rows, self.dataset
        if verb == "select":
            self.dataset = dataset.select("shop", "price", "weight")
            self.rows = [{name: row[name] for name in ("shop", "price", "weight")} for row in rows]
        elif verb == "map":
            self._both("map", lambda row: {"id": row["id"], "price": row["weight"]})
        elif verb == "filter":
            self._both("filter", lambda row: row["price"] != 1)
        elif verb == "aggregate":
            self.dataset = dataset.aggregate(SUMS, by="shop")
            groups = _grouped((row["shop"], row["price"]) for row in rows)
            self.rows = [{"shop": shop, "price": _sum(all_), "n": len(all_)} for shop, all_ in groups.items()]
        elif verb == "reduce_by_key":
            self._both("map", lambda row: (str(row["shop"]), row["price"] or 0))
            self._add_by_key()
        elif verb == "pairs":
            left = self.left.filter(lambda row: row["item"] is not None).map(
                lambda row: (row["item"], row["shop"])
            )
            right = self.right.map(lambda row: (row["item"], row["weight"]))
            self.dataset = left.join(right).map(lambda _, both: (both[0], both[1]))
            self.rows = [(one["shop"], other["weight"]) for one, other in self.matches]
            self._add_by_key()

    def _both(self, method, function):
        self.dataset = getattr(self.dataset, method)(function)
        self.rows = list({"map": map, "filter": filter}[method](function, self.rows))

    def _add_by_key(self):
        self.dataset = self.dataset.reduce_by_key(operator.add)
        self.rows = [(key, sum(values)) for key, values in _grouped(self.rows).items()]

    def run(self, folder):
        """Check the ending against plain Python. Return all that its user can see."""
        dataset, ending = self.dataset, self.ending
        if ending == "count":
            assert dataset.count() == len(self.rows), self.words
            return None
        if ending.startswith("write"):
            getattr(dataset, "write_json" if ending == "write" and self.has_columns else ending)(folder)
            parts = [path.read_text() for path in sorted(Path(folder).glob("part-*"))]
            headers = sum(map(bool, parts)) * (ending == "write_csv")
            assert "".join(parts).count("\n") - headers == len(self.rows), self.words
            return parts
        found = {
            "collect": dataset.collect,
            "keep": lambda: dataset.keep().collect(),
            "sort": lambda: dataset.sort(lambda *_: 0).collect(),
            "take": lambda: dataset.take(7),
            "limit": lambda: dataset.limit(7).collect(),
            "top": lambda: dataset.top(7, "price").collect(),
        }[ending]()
        self._check(found)
        return found

    def _check(self, found):
        if self.ending not in ("take", "limit", "top"):
            assert texts(found) == texts(self.rows), self.words
            return
        assert set(texts(found)) <= set(texts(self.rows)), self.words
        if self.ending != "top":
            assert len(found) == min(7, len(self.rows)), self.words
            return
        ranked = [row for row in self.rows if row["price"] is not None]
        ranked.sort(key=lambda row: (-row["price"], row.get("shop") or ""))
        shown = texts if "aggregate" in self.words else lambda rows: [row["price"] for row in rows]
        assert shown(found) == shown(ranked[:7]), self.words


def _grouped(pairs):
    groups = defaultdict(list)
    for key, value in pairs:
        groups[key].append(value)
    return groups


def _sum(values):
    known = [value for value in values if value is not None]
    return sum(known) if known else None

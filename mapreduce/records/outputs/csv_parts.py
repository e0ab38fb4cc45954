"""Publishes parts of CSV. One with an escaped formula gets the suffix `ESCAPED`, so that readers undo that.

Other parts keep their plain names, which scripts rely on. A dataset's drafts also get the same columns, in
the order in which these first appear.

Shell: has parts read and rewritten.
"""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial

from mapreduce.records.outputs.finishing import FinishedParts
from mapreduce.records.outputs.part_layouts import UNFINISHED, has_escapes
from mapreduce.records.outputs.part_writing import writing
from mapreduce.records.outputs.publishing import part_name
from mapreduce.records.outputs.styles import ESCAPED, Style


class CsvParts(FinishedParts):
    """An `Output` for parts that are final as their tasks have written them."""

    def commit(self, part: int, attempt: int) -> bool:
        """Publish the part at once, as a plain destination does: a URL may need the room."""
        if part not in self._committed:
            self._committed[part] = attempt
            with writing(self.path):
                name = _name(part, self._layout(part), self._style)
            self._place.publish(self.attempt_path(part, attempt), name)
        return self._committed[part] == attempt

    def finish(self) -> None:
        self._place.finish()


class CsvDrafts(FinishedParts):
    """An `Output` for the parts of `mapreduce.records.columns.csv_drafts`."""

    _rewritten: frozenset[int] = frozenset()

    def _unify(self, layouts: Mapping[int, bytes]) -> None:
        from mapreduce.records.columns.csv_drafts import common_header, header_of, rewrite_draft

        # Of the parts with one digest, the first tells the header of all.
        firsts: dict[bytes, int] = {}
        surveyed = [
            part
            for part, layout in layouts.items()
            if layout == UNFINISHED or firsts.setdefault(layout, part) == part
        ]
        headers = dict(zip(surveyed, self._survey(partial(header_of, self._style), surveyed), strict=True))
        header = common_header(self._style, headers.values())
        final = {layout for layout, part in firsts.items() if headers[part] == header}
        drafts = [part for part, layout in layouts.items() if layout not in final]
        self._rewrite(partial(rewrite_draft, self._style, header), drafts)
        self._rewritten = frozenset(drafts)

    def _publish(self, layouts: Mapping[int, bytes]) -> None:
        """Number the parts without gaps, as a job that writes stored rows does."""
        for number, (part, layout) in enumerate(layouts.items()):
            if part in self._rewritten:  # it may have got an escaped name in its header
                layout = self._layout(part)
            path = self.attempt_path(part, self._committed[part])
            self._place.publish(path, _name(number, layout, self._style))


def _name(number: int, layout: bytes, style: Style) -> str:
    return part_name(number) + ESCAPED * has_escapes(layout) + style.ending

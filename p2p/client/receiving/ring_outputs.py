"""Publishes an output on the ring as one entry; `p2p.files.outputs` has the rules and their argument.

=  ====================================================  ===================================================
.  step                                                  if the publisher is killed or stalls after it
=  ====================================================  ===================================================
1  holders make blocks of their parts (`held_parts`);    nothing is visible; peers drop the blocks, and the
   any other file is put under a hidden name             names expire after `ring_storage.STAGED_S`
2  read the output's name, and check what is below it    the same; step 3 is refused if the name has changed
3  put the entry that lists the files                    the new output is there, whole
4  remove the hidden names, and the plain files of an    the same; the output hides those files
   output of release 0.3
=  ====================================================  ===================================================

A late request is harmless. Hidden names are unique to the publisher, and expire. The put of step 3 and each
removal name the version that they follow, and are refused once the name has a later one. `_SUCCESS` is in
the entry, and there is no journal.
"""

from __future__ import annotations

import os
from collections import deque
from contextlib import suppress

from msgspec.structs import replace

from mapreduce.errors import EnvironmentFailed, OutputError
from mapreduce.packing.specs.spec import RingOutput
from mapreduce.records.inputs.value_folders import is_value_folder
from mapreduce.records.outputs.changed_folders import changed_meanwhile
from mapreduce.records.outputs.listed_files import is_folder_part
from mapreduce.records.outputs.part_writing import writing
from mapreduce.records.outputs.publishing import SUCCESS
from mapreduce.records.outputs.remote_outputs import RemoteOutput, is_temporary
from mapreduce.records.outputs.staging import FOLDER, Staging
from mapreduce.system.failpoints import failpoint
from mapreduce.system.work_directory import WorkDirectory
from p2p.blocks import RING
from p2p.client.file_reading import FileLost
from p2p.client.files import SENT_AGAIN, FileClient, FileExists
from p2p.client.receiving.direct_outputs import ResultOrigin, Target
from p2p.client.receiving.ring_storage import RingStorage, first_level
from p2p.client.storing.many_files import side_by_side
from p2p.errors import FileRefused, PeerError
from p2p.files import outputs
from p2p.files.catalogue import STAGING
from p2p.files.history import marks_of
from p2p.messages.entries import Entry, OutputPart, OutputParts

MAX_PUTS = 20
_PARTS = "parts"


class _TooManyFiles(OutputError):
    """One entry cannot list the output's files."""


def empty_part(name: str, replicas: int) -> OutputPart:
    """Describe an empty file."""
    return OutputPart(name=name, file=os.urandom(20), replicas=replicas)


class WholeOutput(RemoteOutput):
    """The destination for a job's parts on the ring.

    Args:
        client: It stays open.
        target: Its `output` is "ring:NAME".
        source: It says which job the files come from.
    """

    def __init__(self, client: FileClient, target: Target, source: ResultOrigin) -> None:
        _, address, style, overwrite, self._tell, self._replicas = target
        super().__init__(
            RingStorage(client, address),
            ending=style.ending,
            overwrite=overwrite,
            in_folders=style.in_folders,
        )
        self._client = client
        self._source = source
        self._style = str(style)
        self._entry_name = self.path.removeprefix(RING)
        self._staged = RingStorage(
            client, f"{RING}{STAGING}{self._token}", is_staging=True, replicas=self._replicas
        )
        self._has_hidden_names = False

    def is_settled(self) -> bool:
        """Return whether nothing is left to write: this result is there, or something later is."""
        return self._is_settled(self._client.stored(self._entry_name))

    def check(self) -> None:
        """See whether the name is free, or can be replaced; changes nothing."""
        self._plain_files(self._client.stored(self._entry_name))
        self._client.check_put(self._entry_name, replaces=True)

    def prepare(self) -> None:
        """Check the name. It is not reserved."""
        self.check()
        self._work = WorkDirectory()

    def staging(self) -> Staging:
        """Return where peers may put parts."""
        self._has_hidden_names = True
        return Staging(self._staged.address, _PARTS, "")

    def fetch(self, part: int, attempt: int) -> None:
        """Bring an adopted part to its `attempt_path`."""
        path = self.attempt_path(part, attempt)
        if (staged := self._adopted.pop(path, None)) is None:
            return
        if (held := self._source.held) is not None and staged.name in held:
            with writing(path):
                held.save(staged.name, path)
        else:
            self._staged.download(f"{_PARTS}/{staged.name}", path)

    def finish(self, listing: bytes = b"") -> None:
        """Make all files visible at once.

        Raises:
            OutputError: something else is there now, or there are `_TooManyFiles`.
        """
        with self._sending():
            replaced = self._put_with_held(self._staged_files(listing), has_listing=bool(listing))
        failpoint("publish.mark")
        with suppress(PeerError):  # they are hidden, and the next `overwrite` or `rm` removes them
            deque(side_by_side(self._client, FileClient.remove_stored, replaced), maxlen=0)
        self.abort()

    def abort(self) -> None:
        """Remove the hidden names; a published output keeps their blocks."""
        if self._work is not None:
            self._let_go()
            with suppress(PeerError, OSError):
                if self._has_hidden_names:
                    self._staged.remove_folder(_PARTS)

    def _staged_files(self, listing: bytes) -> dict[str, Entry]:
        """Stage the files that are on this machine, and return all staged files by their final names."""
        held = self._held_names()
        sources = {}
        uploads = {}
        for number, (name, path) in enumerate(self._ready.items()):
            if name in held:
                continue
            staged = self._adopted.get(path)
            sources[name] = f"{_PARTS}/{staged.name if staged else f'file-{number}'}"
            if staged is None:
                uploads[sources[name]] = path
        self._has_hidden_names |= bool(uploads or listing)
        self._staged.upload(uploads)
        if listing:
            sources[SUCCESS] = f"{_PARTS}/listing"
            self._staged.write(sources[SUCCESS], listing)
        return dict(zip(sources, self._staged.entries(sources.values()), strict=True))

    def _held_names(self) -> dict[str, str]:
        """Return the names of the held parts, by their final ones."""
        staged = {
            name: self._adopted[path].name for name, path in self._ready.items() if path in self._adopted
        }
        return {name: one for name, one in staged.items() if one in (self._source.held or ())}

    def _put_with_held(self, staged: dict[str, Entry], *, has_listing: bool) -> list[str]:
        """Make the blocks of the held parts, and `_put` all files; again if a holder is lost between."""
        assert self._work is not None
        names = self._held_names()
        held = self._source.held
        tries_left = SENT_AGAIN if names else 1
        while True:
            made = (
                held.put(self._client, list(names.values()), self._work.path, self._replicas) if held else []
            )
            files = staged | dict(zip(names, made, strict=True))
            parts = [outputs.part_of(files[name], name) for name in self._ready]
            marker = empty_part(SUCCESS, self._replicas)
            failpoint("publish.rename")
            try:
                return self._put(
                    (*parts, outputs.part_of(files[SUCCESS], SUCCESS) if has_listing else marker)
                )
            except FileLost:
                tries_left -= 1
                if not tries_left:
                    raise

    def _put(self, parts: tuple[OutputPart, ...]) -> list[str]:
        """Do steps 2 and 3; return the plain names that the output replaces."""
        name = self._entry_name
        source = self._source
        for _ in range(MAX_PUTS):
            known = self._client.stored(name)
            if self._is_settled(known):
                return []
            replaced = self._plain_files(known)
            marks = marks_of(replaced.values())
            lasts = [one.removeprefix(f"{name}/") for one in replaced]
            hides = tuple([last for last in lasts if not (outputs.is_job_file(last) or is_temporary(last))])
            listed = OutputParts(parts=parts, hides=hides, job=source.job, style=self._style, replaced=marks)
            listed = replace(listed, promise=outputs.promise_of(source.promised, source.job))
            if outputs.is_too_large(listed):
                raise _TooManyFiles(
                    f"{self._name}: one entry cannot list {len(parts):,} files with these names"
                )
            if self._has_later_files(
                known, [*replaced, *(f"{name}/{one.name}" for one in parts if replaced)]
            ):
                self._warn_of_later()
                return []
            entry = outputs.output_entry(
                name,
                os.urandom(20).hex(),
                listed,
                follows=known.version if known else 0,
                as_of_s=source.ended_at_s if source.promised else 0.0,
            )
            with suppress(FileExists):  # the name has changed since it was read
                self._client.name_output(entry)
                return list(replaced)
        raise EnvironmentFailed(f"{self._name}: other jobs keep replacing it; choose another output")

    def _is_settled(self, known: Entry | None) -> bool:
        source = self._source
        is_there = False
        if known is not None and known.output is not None and known.output.style == self._style:
            is_there = outputs.is_written(source.promised, source.job, source.ended_at_s, known)
        if source.promised is None or is_there:
            return is_there and (source.promised is not None or not self._overwrite)
        if known is not None and not known.is_removal and not self._overwrite:
            return False  # which is an error
        if known is not None and self._has_changed_folders(source.promised, known):
            raise changed_meanwhile(self._name)
        is_due = outputs.is_due(source.promised, source.job, source.ended_at_s, known)
        if not is_due:
            self._warn_of_later()
        return not is_due

    def _has_changed_folders(self, promised: RingOutput, known: Entry) -> bool:
        """Whether the name is a table's that another job has changed since this one was submitted."""
        if known.output is None or known.version <= promised.follows:
            return False
        if outputs.was_published(promised, self._source.job, self._source.ended_at_s, known):
            return False
        return any(is_folder_part(part.name) for part in known.output.parts)

    def _has_later_files(self, known: Entry | None, names: list[str]) -> bool:
        """Whether the marker or one of these plain files was put or removed since the job's end."""
        name = self._entry_name
        source = self._source
        if source.promised is None or not self._overwrite or (known and known.output):
            return False
        found = side_by_side(self._client, FileClient.stored, sorted({*names, f"{name}/{SUCCESS}"}))
        latest_s = max(one.made_at_s if one else 0.0 for one in found)
        # A publisher that has just overtaken us removes these files too.
        return latest_s > source.ended_at_s and self._client.stored(name) == known

    def _warn_of_later(self) -> None:
        self._tell(f"warning: {self._name} has been replaced or removed since this job ended, and stays so")

    def _plain_files(self, known: Entry | None) -> dict[str, str]:
        """Return {name: file} of what the output would replace, or raise `OutputError` if it may not."""
        name = self._entry_name
        listed = known.output if known is not None else None
        if known is not None and not known.is_removal and listed is None:
            raise OutputError(f"{self._name}: is a file; choose a directory")
        try:
            self._client.check_parents(name)
        except FileRefused as error:
            raise OutputError(f"{RING}{error}") from None
        if not self._overwrite:
            super().check()
            if listed is not None:  # it was removed a moment ago
                raise OutputError(f"{self._name}: is not empty; use --overwrite or overwrite=True")
            return {}
        rows = self._client.files(f"{name}/", is_raw=True)
        below = {row.name.removeprefix(f"{name}/"): row for row in rows}
        in_folders = {last for last in below if is_value_folder(last.rpartition("/")[0])}
        found = first_level([row for last, row in below.items() if last not in in_folders], f"{name}/")
        found |= {last: below[last].size_bytes for last in in_folders}
        found |= dict.fromkeys(first_level([row for row in rows if row.output], f"{name}/"), FOLDER)
        if listed is not None:
            owned = {*listed.hides, *(part.name for part in listed.parts)}
            found = {last: size for last, size in found.items() if last not in owned}
            # After a publication one by one, `_SUCCESS` also lists plain files.
            found[SUCCESS] = sum(part.size_bytes for part in listed.parts if part.name == SUCCESS)
        self._checked_names(found)
        return {row.name: row.file for row in rows}

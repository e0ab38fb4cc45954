"""Opens the task folder of a job that writes to a URL, and announces what cannot go there directly.

`mapreduce.records.outputs.task_folders` has the argument.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from mapreduce.packing.specs.options import SubmitOptions
from mapreduce.packing.specs.spec import JobPlan, TaskFolder
from mapreduce.packing.user_code.environment import variables_of
from mapreduce.records.inputs.names import one_line, shown
from mapreduce.records.outputs import task_folders
from mapreduce.records.outputs.detours import detour_line
from mapreduce.system.own_secrets import own_mask
from mapreduce.system.plain_text import size_text, some_of


class UrlOutput:
    """The output of one submission, at a URL that other machines may reach.

    Attributes:
        folder: None if tasks do not upload their parts.
    """

    def __init__(self, url: str, options: SubmitOptions) -> None:
        self.folder: TaskFolder | None = None
        self._url = url.rstrip("/")
        self._variables = variables_of(options["env"] or ())
        self._obstacle = ""
        if TaskFolder.can_name(self._url):  # else peers upload after the job, with the URL's own login
            # A result by key can be iterated after its publication, which its files would not allow.
            self._open(is_only_copy=bool(options["url_only"]) and not options["by_key"])

    def _open(self, *, is_only_copy: bool) -> None:
        try:
            token = task_folders.open_folder(self._url).token
            self.folder = TaskFolder(url=self._url, token=token, is_only_copy=is_only_copy)
        except Exception as error:  # whatever the service refuses, plain uploads may still work
            reason = own_mask(self._variables).text(one_line(error))
            self._obstacle = (
                f"parts cannot be staged there ({type(error).__name__}: {reason}); "
                "to avoid that, use keys that may also read, copy and delete"
            )

    def announce(
        self, plan: JobPlan, unwritable: Sequence[tuple[str, str]], tell: Callable[[str], object]
    ) -> None:
        """Warn of a detour. `unwritable` holds the peers that cannot upload, each with the store's error."""
        input_bytes = sum(split.size_bytes for step in plan.steps for split in step.splits)
        what = f"the output for {shown(self._url)}"
        if input_bytes:  # nobody knows its own size yet
            what += f" (from {size_text(input_bytes)} of input)"
        if self._obstacle:
            tell(f"warning: {what} passes through this machine: {self._obstacle}")
            return
        unless = "unless a peer has keys of its own,"
        if self.folder is None:
            tell(
                f"warning: {what} waits on the peers until the job's end, and passes through this machine "
                "unless they can write there; to avoid that, use a URL without a password or '::'"
            )
        if unwritable:
            peers = some_of([f"peer {peer}" for peer, _ in sorted(unwritable)])
            why = f"{peers} cannot write there: {unwritable[0][1]}"
            tell(detour_line(f"{unless} some or all of {what}", why, self._url, self._variables))
        if reused_bytes := sum(part.size_bytes for part in plan.steps[-1].reused):
            tell(
                f"warning: {unless} {size_text(reused_bytes)} of reused parts pass through this machine to "
                f"{shown(self._url)}; to avoid that, do not keep the last step"
            )

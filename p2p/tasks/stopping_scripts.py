"""Gives launched scripts time to save their files, before their job is dropped or this peer leaves."""

from __future__ import annotations

from mapreduce.system.stop_pipe import Stop, ask_to_stop, is_listening

SAVE_LIMIT_S = 3600.0  # a life gives up by itself if the ring refuses its files; this ends one that hangs


class StoppingScripts:
    """The scripts on one peer that may have files to save.

    Their side is `p2p.extensions.each_and_launch.client.saver`.
    """

    def __init__(self) -> None:
        self._directories: dict[str, str] = {}
        self._drop_at: dict[str, float] = {}

    def add(self, job: str, work_directory: str) -> None:
        """A life of this job is about to begin here."""
        self._directories[job] = work_directory

    def delays_drop(self, job: str, now: float) -> bool:
        """Tell a job's life that the job has ended. If it saves its files, `due` names the job afterwards."""
        if job not in self._directories:
            return False
        drop_at = self._drop_at.setdefault(job, now + SAVE_LIMIT_S)
        if now < drop_at and ask_to_stop(self._directories[job], Stop.JOB_ENDED):
            return True
        del self._directories[job]
        del self._drop_at[job]
        return False

    def due(self, now: float) -> list[str]:
        """Return the jobs whose drop need not wait any longer."""
        return [
            job
            for job, drop_at in self._drop_at.items()
            if now >= drop_at or not is_listening(self._directories[job])
        ]

    def announce_leave(self) -> None:
        """Tell all lives that this peer leaves."""
        for directory in self._directories.values():
            ask_to_stop(directory, Stop.PEER_LEAVES)

    @property
    def have_saved(self) -> bool:
        """Whether no life has files left to save."""
        return not any(map(is_listening, self._directories.values()))

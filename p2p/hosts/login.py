"""One SSH login to a host, with `p2p.hosts.agent` at its other end.

The remote command only finds a Python of our minor version. Everything else, keys included, travels on
standard input, so it appears in no process list and no shell interprets it.
"""

from __future__ import annotations

import contextlib
import json
import shlex
import shutil
import subprocess
import sys
import tempfile
import threading
from pathlib import Path
from typing import Any

from mapreduce.loading.versions import PYTHON
from p2p.errors import PeerError
from p2p.hosts import agent
from p2p.transport.saved_ring import SavedHost
from p2p.transport.ssh import check_host, last_words, ssh_command

__all__ = ["HostFailed", "Login"]

ANSWER_LIMIT_S = 180.0  # above the agent's own limits
MIN_UPLOAD_BYTES_PER_S = 20_000
_NO_PYTHON = 97  # the exit code of the remote command
# A login without a terminal often lacks the PATH of version managers.
_PYTHONS = (
    "python{0} python3 $HOME/.local/bin/python{0} /usr/local/bin/python{0} /opt/homebrew/bin/python{0}"
    " $HOME/.local/share/uv/python/cpython-{0}.*/bin/python3 $HOME/.pyenv/versions/{0}.*/bin/python3"
)


class HostFailed(PeerError):
    """A host cannot be reached, or cannot do what it was asked."""


def _remote_command(python: str, source_bytes: int, is_any_version: bool) -> str:
    """Return one line without backslashes or `!`, which fish and csh pass on to `sh` unchanged."""
    wanted = (
        "sys.version_info < (3, 8)"
        if is_any_version
        else f"sys.version_info[:2] not in [{sys.version_info[:2]}]"
    )
    script = (
        f'for p in "$@" {"" if python and not is_any_version else _PYTHONS.format(PYTHON)}; do'
        f' "$p" -ISc "import sys; sys.exit({wanted})" </dev/null 2>/dev/null &&'
        f' exec "$p" -Ic "import sys; exec(sys.stdin.buffer.read({source_bytes}))";'
        f' done; "${{1:-python3}}" -V >&2; exit {_NO_PYTHON}'
    )
    return shlex.join(["sh", "-c", script, "sh", *([python.removeprefix("~/")] if python else [])])


class Login:
    """A running ssh. Call `close` at the end.

    Args:
        host: where to log in.
        may_prompt: ssh may ask for a password, or whether to trust the host.
        is_any_version: any Python that runs the agent will do, because no peer is started.
    """

    def __init__(self, host: SavedHost, *, may_prompt: bool = False, is_any_version: bool = False) -> None:
        self._source = Path(agent.__file__).read_bytes()
        options = ["-oClearAllForwardings=yes", *([] if may_prompt else ["-oBatchMode=yes"])]
        if host.jump:
            options.append(f"-J{check_host(host.jump)}")
        remote = _remote_command(host.python, len(self._source), is_any_version)
        command = [*ssh_command(host.name, *options), remote]
        self._errors = tempfile.TemporaryFile()  # noqa: SIM115  # until `close`
        self._ssh = subprocess.Popen(
            command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=self._errors
        )

    def call(self, method: str, upload: Path | None = None, **arguments: Any) -> Any:
        """Call a method of the agent and return its result. The bytes of `upload` follow the request.

        Raises:
            HostFailed: the request failed or timed out, or the login has ended.
        """
        requests, answers = self._ssh.stdin, self._ssh.stdout
        assert requests is not None
        assert answers is not None
        limit_s = ANSWER_LIMIT_S + (upload.stat().st_size / MIN_UPLOAD_BYTES_PER_S if upload else 0)
        timer = threading.Timer(limit_s, self._ssh.kill)
        timer.daemon = True
        timer.start()
        try:
            with contextlib.suppress(BrokenPipeError):  # the answer, or ssh's message, says why
                source, self._source = self._source, b""
                requests.write(source + json.dumps([method, arguments]).encode() + b"\n")
                if upload is not None:
                    with upload.open("rb") as file:
                        shutil.copyfileobj(file, requests)
                requests.flush()
            for line in answers:
                if line.startswith(agent.MARK.encode()) and line.endswith(b"\n"):
                    answer = json.loads(line[len(agent.MARK) :])
                    if "error" in answer:
                        raise HostFailed(answer["error"])
                    return answer["result"]
            raise HostFailed(self._why_ended(limit_s))
        finally:
            timer.cancel()

    def _why_ended(self, limit_s: float) -> str:
        code = self._ssh.wait()
        self._errors.seek(0)
        said = last_words(self._errors.read())
        if code == _NO_PYTHON:
            return (
                f"no Python {PYTHON}, which peers need to run this machine's jobs (found: {said}):"
                f" install it there, for example with 'uv python install {PYTHON}', or name it with --python"
            )
        if code == -9:
            return f"no answer within {limit_s:.0f} s"
        return said or f"ssh ended with exit code {code}"

    def interrupt(self) -> None:
        """End the login, so that a `call` in another thread returns."""
        self._ssh.terminate()

    def close(self) -> None:
        """End the login. A peer that was started goes on."""
        with contextlib.suppress(BrokenPipeError), self._errors, self._ssh:
            self._ssh.terminate()

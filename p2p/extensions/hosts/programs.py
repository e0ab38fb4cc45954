"""Runs a host's programs for `agent`. It is sent with the agent: standard library only."""

from __future__ import annotations

import contextlib
import os
import subprocess
import sysconfig

TIMED_OUT = 124
_CERTIFICATES = (
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/cert.pem",
)
_TIME_ZONES = "/usr/share/zoneinfo"


class Failure(Exception):
    """A request failed; the text is for the user."""


def run(
    *words: str, text: bytes = b"", variables: dict[str, str] | None = None, limit_s: float | None = None
) -> tuple[int, bytes, str]:
    """Return a program's exit code, output and last error line."""
    variables = variables or {"XDG_RUNTIME_DIR": f"/run/user/{os.getuid()}", **os.environ, "LC_ALL": "C"}
    try:
        done = subprocess.run(
            words, input=text, capture_output=True, env=variables, timeout=limit_s, check=False
        )
    except subprocess.TimeoutExpired:
        return TIMED_OUT, b"", ""
    except OSError as error:
        return 127, b"", str(error)
    return done.returncode, done.stdout, last_line(done.stderr)


def peer_variables() -> dict[str, str]:
    """A Python that was sent looks for certificates and time zones where they were on another machine."""
    unwanted = ("RINGREDUCE_", "SSH_", "PYTHONPATH", "PYTHONHOME")
    variables = {name: text for name, text in os.environ.items() if not name.startswith(unwanted)}
    with contextlib.suppress(ImportError, StopIteration):
        import ssl

        if not any(ssl.get_default_verify_paths()[:2]):
            variables["SSL_CERT_FILE"] = next(filter(os.path.exists, _CERTIFICATES))
    if not any(map(os.path.exists, (sysconfig.get_config_var("TZPATH") or "").split(os.pathsep))):
        variables.setdefault("PYTHONTZPATH", _TIME_ZONES)
    return variables


def last_line(output: bytes) -> str:
    """Return the last line that a program wrote."""
    return output.decode(errors="replace").strip().rpartition("\n")[2]

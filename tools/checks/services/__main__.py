"""Labels rows with the clients of OpenAI, Anthropic, Gemini, AWS and gRPC, against mocks in trouble.

It installs the newest clients, since their errors change. All arguments go to `nights`.
"""

from __future__ import annotations

import os
import sys

from tools.release.environments import ROOT, environment, requirements, run

CLIENTS = ("openai", "anthropic", "google-genai", "boto3", "grpcio")


def main() -> None:
    """Exit with 1 if a check fails."""
    with environment(sys.executable, *requirements(), *CLIENTS) as python:
        variables = {**os.environ, "PYTHONPATH": os.pathsep.join((str(ROOT), str(ROOT / "p2p" / "public")))}
        run(python, "-m", "tools.checks.services.nights", *sys.argv[1:], env=variables)


if __name__ == "__main__":
    main()

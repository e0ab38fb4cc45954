"""moto for S3, gcp-storage-emulator for GCS and Azurite for Azure, on loopback and with dummy credentials."""

from __future__ import annotations

import base64
import json
import os
import socket
import subprocess
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

STORES = ("s3", "gcs", "azure")
STORES_VARIABLE = "RINGREDUCE_TEST_STORES"
ACCOUNT = "testaccount"
START_LIMIT_S = 120.0
_KEY = base64.b64encode(b"not a secret").decode()
# The user's own accounts and proxies must not be used.
_FOREIGN = ("AWS_", "AZURE_", "GOOGLE_", "GCSFS_", "FSSPEC_", "HF_", "HTTP_PROXY", "HTTPS_PROXY", "ALL_PROXY")


@contextmanager
def running(stores: list[str], programs: Path, azurite: Path, directory: Path) -> Iterator[dict[str, str]]:
    """Run servers within the block, and yield the environment in which clients use them.

    Args:
        stores: which of `STORES`.
        programs: the directory with the programs of the two Python servers.
        azurite: the program `azurite-blob`.
        directory: for their files and logs.
    """
    with ExitStack() as probes:
        sockets = [probes.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in STORES]
        ports = {store: str(one.getsockname()[1]) for store, one in zip(STORES, sockets, strict=True)}
    commands: dict[str, list[str | Path]] = {
        "s3": [programs / "moto_server", "-H", "127.0.0.1", "-p"],
        "gcs": [programs / "gcp-storage-emulator", "start", "--in-memory", "-H", "127.0.0.1", "--port"],
        "azure": [
            azurite,
            *("--disableTelemetry", "--inMemoryPersistence", "--skipApiVersionCheck", "--silent"),
            *("--blobHost", "127.0.0.1", "--blobPort"),
        ],
    }
    variables = {name: text for name, text in os.environ.items() if not name.upper().startswith(_FOREIGN)}
    variables |= _settings({store: f"http://127.0.0.1:{port}" for store, port in ports.items()}, directory)
    variables[STORES_VARIABLE] = ",".join(stores)
    with ExitStack() as servers:
        for store in stores:
            log = directory / f"{store}.log"
            with log.open("wb") as file:
                command = [*commands[store], ports[store]]
                process = subprocess.Popen(command, cwd=directory, env=variables, stdout=file, stderr=file)
            servers.enter_context(process)
            servers.callback(process.kill)
            _await_port(int(ports[store]), process, log)
        yield variables


def _settings(endpoints: dict[str, str], directory: Path) -> dict[str, str]:
    google = json.dumps({"token": "anon", "project": "test", "endpoint_url": endpoints["gcs"]})
    nothing = str(directory / "nothing")
    return {
        **dict.fromkeys(("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"), "dummy"),
        **dict.fromkeys(("AWS_CONFIG_FILE", "AWS_SHARED_CREDENTIALS_FILE", "FSSPEC_CONFIG_DIR"), nothing),
        **dict.fromkeys(("AWS_ENDPOINT_URL", "FSSPEC_S3_ENDPOINT_URL"), endpoints["s3"]),
        **dict.fromkeys(("AWS_EC2_METADATA_DISABLED", "NO_GCE_CHECK"), "true"),
        "AWS_DEFAULT_REGION": "us-east-1",
        **dict.fromkeys(("FSSPEC_GCS", "FSSPEC_GS"), google),
        "STORAGE_EMULATOR_HOST": endpoints["gcs"],
        "GCSFS_EXPERIMENTAL_ZB_HNS_SUPPORT": "false",  # it needs gRPC, which the emulator lacks
        "AZURITE_ACCOUNTS": f"{ACCOUNT}:{_KEY}",
        "AZURE_STORAGE_CONNECTION_STRING": (
            f"DefaultEndpointsProtocol=http;AccountName={ACCOUNT};AccountKey={_KEY};"
            f"BlobEndpoint={endpoints['azure']}/{ACCOUNT};"
        ),
        "HF_HOME": nothing,
        "HF_HUB_DISABLE_TELEMETRY": "1",
    }


def _await_port(port: int, process: subprocess.Popen[bytes], log: Path) -> None:
    deadline = time.monotonic() + START_LIMIT_S
    while process.poll() is None and time.monotonic() < deadline:
        with socket.socket() as probe:
            if probe.connect_ex(("127.0.0.1", port)) == 0:
                return
        time.sleep(0.2)
    raise TimeoutError(f"{log.stem} did not start:\n{log.read_text()[-2_000:]}")

"""Asks a mock through a real client, as a user's function would. Each client keeps its default retries."""

from __future__ import annotations

import json
import os
from collections.abc import Callable
from functools import cache

HOST = "127.0.0.1"
KEY = "dummy"
MODEL = "a-model"
_SETTINGS = ("AWS_", "OPENAI_", "ANTHROPIC_", "GOOGLE_", "GEMINI_")

Ask = Callable[[str], object]


def keep_on_loopback() -> None:
    """Hide this machine's logins and proxies from the clients, also in the processes that start later."""
    for name in list(os.environ):
        if name.startswith(_SETTINGS) or name.lower().endswith("_proxy"):
            del os.environ[name]
    os.environ.update(
        AWS_EC2_METADATA_DISABLED="true", NO_GCE_CHECK="true", NO_PROXY="*", GRPC_VERBOSITY="ERROR"
    )
    os.environ.update(AWS_CONFIG_FILE=os.devnull, AWS_SHARED_CREDENTIALS_FILE=os.devnull)


def _openai(port: int) -> Ask:
    import openai

    chat = openai.OpenAI(base_url=f"http://{HOST}:{port}", api_key=KEY).chat.completions
    return lambda text: (
        chat.create(model=MODEL, messages=[{"role": "user", "content": text}]).choices[0].message.content
    )


def _anthropic(port: int) -> Ask:
    import anthropic

    messages = anthropic.Anthropic(base_url=f"http://{HOST}:{port}", api_key=KEY).messages
    return lambda text: (
        messages.create(model=MODEL, max_tokens=9, messages=[{"role": "user", "content": text}])
        .content[0]
        .text
    )


def _gemini(port: int) -> Ask:
    from google.genai import Client

    client = Client(vertexai=False, api_key=KEY, http_options={"base_url": f"http://{HOST}:{port}"})
    return lambda text: client.models.generate_content(model=MODEL, contents=text).text


def _aws(port: int) -> Ask:
    import boto3

    session = boto3.Session(KEY, KEY, region_name="us-east-1")
    client = session.client("bedrock-runtime", endpoint_url=f"http://{HOST}:{port}")
    return lambda text: json.load(client.invoke_model(modelId=MODEL, body=json.dumps(text))["body"])


def _grpc(port: int) -> Ask:
    import grpc

    method = grpc.insecure_channel(f"ipv4:{HOST}:{port}").unary_unary("/Labels/Label")
    return lambda text: method(text.encode()).decode()


CLIENTS = {"openai": _openai, "anthropic": _anthropic, "gemini": _gemini, "aws": _aws, "grpc": _grpc}


@cache
def _connected(client: str, port: int) -> Ask:
    return CLIENTS[client](port)


def ask(client: str, port: int, row: int, machine: str = "") -> object:
    """Return a row's label. All peers have one address here, so the request names its machine."""
    return _connected(client, port)(f"row {row} from <{machine}>")

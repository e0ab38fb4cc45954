"""Where a command's keys come from: a directory, a token, or, on loopback, the first start of a peer."""

from __future__ import annotations

import os
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Self

from p2p.errors import BadConfig, KeysMissing
from p2p.transport import keys, tunnel
from p2p.transport.keys import Token

if TYPE_CHECKING:
    from p2p.transport.addresses import HostPort


@dataclass(frozen=True, slots=True, kw_only=True)
class KeySource:
    """Where the keys are.

    Attributes:
        directory: It holds `keys.json`. None means the default below the user's state directory.
        cluster: It names the cluster. None takes the name in the keys, or `default`.
        token: If it is set, the keys come from this text and no file is read.
    """

    directory: Path | None = None
    cluster: str | None = None
    token: str | None = None

    @classmethod
    def from_environment(cls, environment: Mapping[str, str]) -> Self:
        """Build the source from the environment variables that the command line also reads."""
        directory = environment.get("RINGREDUCE_KEYS")
        return cls(
            directory=Path(directory) if directory else None,
            cluster=environment.get("RINGREDUCE_CLUSTER") or None,
            token=environment.get("RINGREDUCE_TOKEN") or None,
        )

    @property
    def path(self) -> Path:
        """The directory that holds the keys, or would."""
        if self.directory is not None:
            return self.directory
        return keys.default_directory(self.cluster or keys.DEFAULT_CLUSTER, os.environ)

    def load(self) -> Token:
        """The keys, and the addresses if a token brought some.

        Raises: as `p2p.transport.keys.load` and `p2p.transport.keys.Token.from_text`.
        """
        if self.token is None:
            wanted = self.cluster or (None if self.directory is not None else keys.DEFAULT_CLUSTER)
            loaded = keys.load(self.path, wanted)
            tunnel.directories[loaded.ring.public] = self.path  # a `ring.json` there names routes
            return Token(loaded)
        token = Token.from_text(self.token)
        if self.cluster is not None and self.cluster != token.keys.cluster:
            raise BadConfig(f"the token is for cluster {token.keys.cluster!r}, not for {self.cluster!r}")
        if token.ssh_hosts:
            tunnel.hosts_of_tokens[token.keys.ring.public] = token.ssh_hosts
        return token

    def load_to_serve(self, listen: HostPort) -> Token:
        """Like `load`, but on loopback generate keys if there are none.

        Raises:
            KeysMissing: there are none, and other machines could connect.
        """
        try:
            return self.load()
        except KeysMissing as error:
            if not listen.is_loopback:
                raise KeysMissing(
                    f"listening on {listen} needs keys from 'ringreduce init': {error}"
                ) from None
        from p2p.transport.zmq_sockets import new_key_pair

        cluster = self.cluster or keys.DEFAULT_CLUSTER
        return Token(keys.load_or_generate(self.path, cluster, new_key_pair))

"""Asks several peers at once for work that takes long, until each has ended it or has fallen silent."""

from __future__ import annotations

import time
from collections.abc import Mapping

from p2p.client.connection import Client
from p2p.messages.deliveries import Deliver, DeliveryIs, DescribeParts

POLL_S = 0.1
SILENCE_S = 15.0
SILENT = DeliveryIs(number=0, is_over=True, error="it does not answer")


class DeliveryClient(Client):
    """A client that asks peers for deliveries; see `Client` for its arguments."""

    topics = frozenset({"deliveries"})

    def peers(self) -> list[str]:
        """Return the address of each peer in the ring."""
        return [member.address for member in self.ask_members().members if member.status.in_ring]

    def run(self, requests: Mapping[str, Deliver | DescribeParts]) -> dict[str, DeliveryIs]:
        """Have each peer do its delivery; return how each has ended. A detached one need only begin."""
        ended: dict[str, DeliveryIs] = {}
        heard_at = dict.fromkeys(requests, time.monotonic())
        asked: dict[int, str] = {}
        self._failed.clear()
        while waiting := requests.keys() - ended.keys():
            for address in sorted(waiting - set(asked.values())):
                self._learn(address)
                question = self._numbered(requests[address])
                asked[question.number] = address
                self._send(address, question)
            until = time.monotonic() + POLL_S
            while (left_s := until - time.monotonic()) > 0 and len(ended) < len(requests):
                for answer in self._arrived(left_s):
                    if isinstance(answer, DeliveryIs) and (address := asked.pop(answer.number, "")):
                        heard_at[address] = time.monotonic()
                        request = requests[address]
                        if answer.is_over or (isinstance(request, Deliver) and request.is_detached):
                            ended[address] = answer
            for address in waiting - ended.keys():
                if address in self._failed or time.monotonic() - heard_at[address] > SILENCE_S:
                    ended[address] = SILENT
        return ended

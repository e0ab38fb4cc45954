"""Names the results that a user can fetch or remove when the ring refuses work for lack of room.

Asks peers.
"""

from __future__ import annotations

from collections import Counter

from mapreduce.system.plain_text import plain, size_text
from p2p.client.connection import Client
from p2p.errors import PeerError
from p2p.messages.jobs import AskLargest, LargestAre

MAX_NAMED = 3
ID_CHARS = 12
PATIENCE_S = 1.0


def with_unfetched(refusal: str, client: Client) -> str:
    """Add the largest unfetched results to a message, each with the size of all its copies."""
    try:
        members = [member for member in client.ask_members().members if member.status.in_ring]
        questions = [(member.address, AskLargest(number=0)) for member in members]
        answers = client.gather(questions, LargestAre, lambda _: PATIENCE_S)
    except PeerError:
        return refusal
    sizes: Counter[tuple[str, str]] = Counter()
    for answer in filter(None, answers):
        sizes.update({(job, name): size_bytes for job, size_bytes, name in answer.unfetched})
    if not sizes:
        return refusal
    largest = ", ".join(
        f"{job[:ID_CHARS]} ({plain(name)}, {size_text(size_bytes)})"
        for (job, name), size_bytes in sizes.most_common(MAX_NAMED)
    )
    return (
        f"{refusal}. The largest unfetched results are {largest}: "
        "fetch them, or remove them with 'ringreduce rm ID'"
    )

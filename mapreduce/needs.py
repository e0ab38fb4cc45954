"""What a step's map tasks need, and what a machine has: amounts by name.

======  ==========================================  ====================================================
name    a machine has, unless it says otherwise     a task that needs it
======  ==========================================  ====================================================
cpu     its slots                                   takes that many slots
memory  its slots times the limit of one task       may use that much, and takes its share of the slots
gpu     the devices that were found                 sees its own devices in `CUDA_VISIBLE_DEVICES`
other   none                                        is only counted
======  ==========================================  ====================================================
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence

from mapreduce.sizes import parse_size

CPU = "cpu"
GPU = "gpu"
MEMORY = "memory"
DEVICES_VARIABLE = "CUDA_VISIBLE_DEVICES"
OWN_DEVICES_VARIABLE = "RINGREDUCE_OWN_DEVICES"  # set where the first must not be changed
MAX_NAMES = 16
MAX_AMOUNT = 1 << 62

Amounts = Mapping[str, int]

_NAME = re.compile(r"[A-Za-z][A-Za-z0-9_.-]{0,31}")


def amounts_of(given: object) -> dict[str, int]:
    """Return a step's `needs` as whole numbers, sorted by name and without zeros.

    Raises:
        ValueError: a name or an amount is invalid.
    """
    if given is None:
        return {}
    if not isinstance(given, Mapping):
        raise ValueError('expected a dict such as {"gpu": 1, "memory": "8G"}')
    return {name: amount for name, amount in _checked(given.items()).items() if amount}


def parse_amounts(texts: Iterable[str]) -> dict[str, int]:
    """Read texts such as "gpu=2" or "gpu=2,memory=64G". A name alone means 1.

    Raises:
        ValueError: a name or an amount is invalid.
    """
    words = (word.partition("=") for text in texts for word in text.replace(",", " ").split())
    return _checked((name, amount if equals else 1) for name, equals, amount in words)


def _checked(pairs: Iterable[tuple[object, object]]) -> dict[str, int]:
    found: dict[str, int] = {}
    for name, amount in pairs:
        if not isinstance(name, str) or not _NAME.fullmatch(name):
            raise ValueError(f"{name!r} is no name: use a letter, then up to 31 letters, digits, _, - or .")
        if name.lower() in (CPU, GPU, MEMORY) and not name.islower():
            raise ValueError(f"write {name.lower()!r} in lower case")
        if name in found:
            raise ValueError(f"{name} is given twice")
        found[name] = _amount(name, amount)
    if len(found) > MAX_NAMES:
        raise ValueError(f"{len(found)} names, but at most {MAX_NAMES} are allowed")
    return dict(sorted(found.items()))


def _amount(name: str, given: object) -> int:
    amount = given
    if isinstance(given, str):
        is_number = given.isascii() and given.isdigit()
        if is_number:
            amount = int(given)
        else:
            amount = parse_size(given) if name == MEMORY else given
    elif isinstance(given, float) and given.is_integer():
        amount = int(given)
    if isinstance(amount, bool) or not isinstance(amount, int) or not 0 <= amount <= MAX_AMOUNT:
        raise ValueError(f"{name} is {given!r}: expected a whole number, at least 0")
    if name == MEMORY and 0 < amount < 1 << 20:
        raise ValueError(f"memory is {amount} bytes: give a unit, as in 8G")
    return amount


def amounts_text(amounts: Amounts) -> str:
    """Return amounts as people write them: "gpu=1, memory=8G"."""
    return ", ".join(f"{name}={_shown(name, amount)}" for name, amount in amounts.items())


def _shown(name: str, amount: int) -> str:
    if name != MEMORY:
        return str(amount)
    return f"{amount / (1 << 30):.4g}G" if amount >= 1 << 30 else f"{amount >> 20}M"


def shortfall(needs: Amounts, has: Amounts) -> str:
    """Say what a machine has too little of for one task, as in "has gpu=0"; "" if nothing."""
    short = {name: has.get(name, 0) for name, amount in needs.items() if has.get(name, 0) < amount}
    return f"has {amounts_text(short)}" if short else ""


def device_variables(devices: Sequence[str]) -> dict[str, str]:
    """Return the environment variables of a process that holds these GPUs; none for none."""
    return {DEVICES_VARIABLE: ",".join(devices), OWN_DEVICES_VARIABLE: "1"} if devices else {}


def slots_taken(needs: Amounts, has: Amounts) -> int:
    """Return how many of a machine's slots one task takes."""
    for_memory = -(-needs.get(MEMORY, 0) * has[CPU] // max(1, has.get(MEMORY, 0)))
    return max(1, needs.get(CPU, 1), for_memory)


def most_at_once(needs: Amounts, has: Amounts) -> int:
    """Return how many such tasks an idle machine can run at a time."""
    by_name = [has.get(name, 0) // amount for name, amount in needs.items()]
    return min([has[CPU] // slots_taken(needs, has), *by_name])

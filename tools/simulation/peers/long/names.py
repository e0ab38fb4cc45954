"""Stories about names. `name_history` judges every read and every put in them."""

from __future__ import annotations

import io
from collections.abc import Sequence
from functools import partial

from p2p.client.storing import many_files
from p2p.client.storing.many_files import ToPut
from p2p.messages import file_upkeep
from tools.simulation.peers.clients import Done
from tools.simulation.peers.kinds import Fault
from tools.simulation.peers.long.name_history import Write
from tools.simulation.peers.long.ring import Ring
from tools.simulation.peers.long.users import Users, content, file_client
from tools.simulation.peers.machines import Machine

LOGS = tuple(f"logs/{number}" for number in range(6))


def behind(ring: Ring, users: Users) -> None:
    """Names change while a peer is off. It returns, or a new one joins, and is asked at once."""
    random = ring.random
    ring.interception.replace(file_upkeep, "NAMES_AT_A_TIME", 2)  # a comparison takes several round trips
    ring.found(random.randint(3, 4))
    for name in LOGS[:4]:
        users.put(name, must=True)
    users.finish()
    is_new = random.random() < 0.3
    if not is_new:
        late = ring.some()
        ring.heal()
        ring.switch_off(late, gracefully=random.random() < 0.5)
        ring.settle()
    users.put(LOGS[1], force=True, must=True)
    users.remove(LOGS[2], must=True)
    for name in LOGS[4:]:
        users.put(name, must=True)
    users.finish()
    if is_new:
        late = ring.add()
    else:
        ring.switch_on(late)
    match random.choice(("fast", "cut", "slow")):
        case "cut":  # the network comes up after the peer
            ring.cut([late])
            seconds = random.choice((2.0, 5.0, 15.0))
            # A new peer whose seeds stay silent for 10 s founds a ring of its own, which has no names.
            ring.world.kernel.after(min(seconds, 5.0) if is_new else seconds, ring.mend)
        case "slow":  # its comparison of catalogues takes longer than any fixed wait
            ring.slow_down(late, delay_s=0.2, seconds=20.0)
    for pause_s in (0.0, random.random(), 3.0, 8.0):
        ring.wait(pause_s)
        users.get(random.choice(LOGS), [late])
        users.ls("logs/", [late])
        if random.random() < 0.25:
            users.submit("logs/", [late], must=False)
    ring.until(lambda: "the cut lasts" if ring.world.network.blocked else "")
    users.read_everything()


def absence(ring: Ring, users: Users) -> None:
    """A peer is off for days or weeks, while names are removed, expire and are given again."""
    random = ring.random
    ring.found(random.randint(3, 4))
    names = ("removed", "given again", "replaced", "kept")
    for force in (False, True):
        for name in names:
            users.put(name, force=force, must=True)
        users.put("expired", force=force, ttl_s=3_600.0, must=True)
        users.finish()
        for name in (*names, "expired"):
            users.get(name, must=True)
        users.finish()
    ring.settle()
    away = ring.some()
    ring.switch_off(away, gracefully=random.random() < 0.5)
    ring.settle()
    users.remove("removed", must=True)
    users.remove("given again", must=True)
    users.put("replaced", force=True, must=True)
    users.finish()
    ring.settle()
    days = random.choice((3, 8, 8, 15, 22))
    if random.random() < 0.3:
        _all_off_for(ring, days)
    else:
        ring.pass_days(days)
        ring.wait_for_deletions()
    for name in ("given again", "expired"):
        users.put(name, force=True, must=True)
    users.finish()
    ring.switch_on(away)
    for pause_s in (0.0, 2.0):
        ring.wait(pause_s)
        users.get(random.choice(names), [away])
    users.read_everything()
    if random.random() < 0.3:
        ring.wait_for_deletions()
        users.read_everything()


def _all_off_for(ring: Ring, days: int) -> None:
    peers = ring.peers
    for machine in peers:
        ring.switch_off(machine)
    ring.pass_days(days)
    for machine in peers:
        ring.switch_on(machine)
    ring.settle()
    ring.wait(40.0)  # without the clock of the absent peer, ring time takes half a minute


def outage(ring: Ring, users: Users) -> None:
    """All peers lose power. The first one up had missed the latest writes."""
    random = ring.random
    first = random.choice(ring.found(random.randint(3, 5)))
    users.finish(users.put("old", must=True))
    ring.heal()
    ring.switch_off(first)
    ring.settle()
    users.put("new", must=True)
    users.put("old", force=True, must=True)
    users.finish()
    others = ring.peers
    for machine in others:
        ring.switch_off(machine)
    ring.wait(1.0)
    ring.world.count(Fault.FIRST_UP, first.name)
    ring.switch_on(first)
    ring.wait(random.choice((1.0, 12.0, 40.0)))
    if random.random() < 0.3:  # it must remember the others through another restart
        ring.restart([first])
        ring.wait(12.0)
    if random.random() < 0.5:
        users.put("new")
        users.put("old", force=True)
    else:
        users.get("new")
        users.get("old")
    ring.wait(random.choice((1.0, 20.0)))
    if random.random() < 0.2:
        _override(users)
    for machine in random.sample(others, len(others)):
        ring.switch_on(machine)
        ring.wait(random.choice((0.0, 3.0)))
    users.read_everything()


def _override(users: Users) -> None:
    """An operator lets the first peer go on alone. Its new file must stay when the others return."""

    def forget(addresses: list[str]) -> tuple[str, ...]:
        with file_client(addresses) as client:
            return client.forget_absent()

    users.finish()
    users.finish(users.call("forget-absent", forget, must=True))
    users.finish(users.put("alone", must=True))


def repeat(ring: Ring, users: Users) -> None:
    """A peer loses power when it has written a name. Its client repeats the call after later writes."""
    random = ring.random
    first, *others = random.sample(ring.found(count := random.randint(3, 5)), count)
    users.finish(users.put("name", must=True))
    ring.heal()
    before = _known(others[0])
    is_removal = random.random() < 0.2
    at = [first, *others]
    call = users.remove("name", at) if is_removal else users.put("name", at, force=True)
    ring.wait(30.0, lambda: call.is_over or any(_known(one) != before for one in others))
    ring.world.count(Fault.FAILOVER, first.name)
    ring.switch_off(first)
    ring.wait(random.uniform(3.0, 11.0))
    for _ in range(random.randint(1, 3)):
        users.finish(users.get("name"))
        removes = users.reads[-1].size is not None and random.random() < 0.4 if users.reads else False
        users.finish(users.remove("name") if removes else users.put("name", force=True))
    users.finish()
    if random.random() < 0.5:
        ring.switch_on(first)
    users.read_everything()


def _known(machine: Machine) -> str:
    entry = machine.engine.parts.ring_files.catalogue.known("name")
    return "" if entry is None else str(entry.file)


def directory(ring: Ring, users: Users) -> None:
    """The client of a put of several files is killed. Repeating the put must complete it."""
    random, kernel = ring.random, ring.world.kernel
    ring.interception.replace(many_files, "SMALL_BYTES", 0)  # one file at a time, without threads
    ring.found(random.randint(1, 4))
    sizes = {name: users.fresh_size() for name in LOGS}
    files = [ToPut(partial(io.BytesIO, content(size)), name, size) for name, size in sizes.items()]
    writes = [Write(name, size, ring.now) for name, size in sizes.items()]
    users.writes += writes
    done: list[str] = []

    def put(addresses: list[str]) -> int:
        with file_client(addresses) as client:
            return len(list(many_files.put_all(client, files, resumes=True, on_done=done.append)))

    first = users.call("put of a directory", put)
    count = random.randrange(len(files))
    ring.wait(30.0, lambda: len(done) >= count)
    ring.wait(random.random() * 0.03)
    kernel.kill(first)
    if random.random() < 0.3:
        ring.restart([ring.some()])
        ring.settle()
    ring.wait(random.choice((0.0, 2.0, 12.0)))
    users.finish(users.call("the same put again", put, must=True))
    for write in writes:
        write.outcome, write.ended_at = Done.YES, ring.now
    users.submit("logs/")
    users.read_everything()


def traffic(ring: Ring, users: Users) -> None:
    """Users read and write two names all the time, while one peer after another is hurt."""
    random, world = ring.random, ring.world
    ring.found(random.randint(3, 5))

    def use(seconds: float, hurt: Machine) -> None:
        for _ in range(3):
            ring.wait(random.random() * seconds / 1.5)
            name, force = random.choice(LOGS[:2]), random.random() < 0.6
            at = [hurt, *ring.peers] if random.random() < 0.3 else ring.peers[::-1]
            random.choice((partial(users.put, force=force),) * 3 + (users.remove,))(name, at)
            ring.wait(random.choice((0.0, 0.002, 0.05)))
            users.get(name, [hurt])
            users.ls("logs/", [ring.some()])

    for _ in range(3):
        hurt, seconds = ring.some(), random.choice((1.0, 4.0, 12.0))
        match random.choice(("cut", "pause", "off", "crash")):
            case "cut":
                ring.cut([hurt])
                use(seconds, hurt)
                ring.mend()
            case "pause":
                assert hurt.process is not None
                world.count(Fault.PAUSE, f"{hurt.name} for {seconds:g} s")
                world.kernel.pause(hurt.process, seconds)
                use(seconds, hurt)
            case "off":
                ring.switch_off(hurt)
                use(seconds, hurt)
                ring.switch_on(hurt)
            case _:
                ring.restart([hurt])
        use(0.3, hurt)
        ring.settle()
        ring.wait(3.0)  # the peer becomes a voter again
    users.read_everything()


def conflict(ring: Ring, users: Users) -> None:
    """A ring of two is cut, and both sides put one name. No file that was reported as done may vanish."""
    random = ring.random
    peers = ring.found(2)
    exists = random.random() < 0.5
    users.finish(users.put("name" if exists else "other", must=True))
    ring.heal()
    ring.world.count(Fault.PAIR_CUT)
    ring.cut(peers[:1])
    ring.wait(random.choice((15.0, 40.0)))
    users.unchecked.add("name")
    began = len(users.writes)
    for machine in peers:
        users.finish(users.put("name", [machine], force=exists))
    done = [write.size for write in users.writes[began:] if write.outcome is Done.YES and write.size]
    if random.random() < 0.3:
        ring.restart([ring.some()])
    ring.mend()
    ring.settle()
    ring.wait(6.0)
    ring.wait_for_deletions()
    users.finish(users.call("get of all files", lambda addresses: _find(ring, addresses, done), must=True))
    if len(done) > 1 and not any("conflict" in line for one in peers for line in one.log):
        ring.world.fail("two files were given one name, and no peer has logged a conflict")
    users.read_everything()


def _find(ring: Ring, addresses: Sequence[str], sizes: Sequence[int]) -> list[str]:
    """Check that each of some files is on the ring, under any name."""
    found = {}
    with file_client(addresses) as client:
        for row in client.files():
            chunks: list[bytes] = []
            client.get(client.file(row.name), chunks.append)
            found[row.name] = b"".join(chunks)
    for size in sizes:
        if content(size) not in found.values():
            ring.world.fail(f"file {size} was reported as put, and is under no name after a conflict")
    return list(found)

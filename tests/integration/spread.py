"""An account of a database that is spread and made whole again: ``python -m tests.integration.spread 1000000``.

Database 0 gets keys of all types. Plain clients of all members work on it while its slots move. They must get no error,
and the history of each key must be linearizable. After the moves, each key must be as the clients have left it, and no
key or field may end earlier than before.

With --kill, all this is then done again, and the leader of the source or of the target is killed at each step of a
move. Only its own clients may notice. The steps last a few milliseconds. To hit them, the two groups run in turns, and
are paused in between.
"""

from __future__ import annotations

import argparse
import gc
import re
import tempfile
import threading
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import closing, contextmanager
from itertools import count, product
from pathlib import Path
from random import Random
from typing import Any, NamedTuple

from raftkv.commands.command import Kind
from raftkv.commands.keys import SLOTS, hash_slot
from raftkv.testing.simulator.history import Operation, Outcome
from raftkv.testing.simulator.linearizability import check_history
from tests.integration.cluster import Client, Cluster, Member, ReplyError, wait_until
from tests.integration.groups import PATIENCE_S, GroupedCluster
from tests.integration.move import Stopwatch
from tests.migration.content import DAY_MS, PIPELINE, about_keys, ask_all, commands_of, fill, names_in

PATIENT = ("--raft-no-leader-wait-ms", "60000", "--raft-request-timeout-ms", "60000")
"""On a busy machine, an election may take longer than commands wait by default."""

MOVE_S_MAX = 3600
START_S_MAX = 900
"""A member that was killed executes its log again, which has a million keys."""

Command = tuple[Any, ...]


# ---- the keys


def commands_for(number: int) -> list[Command]:
    """Like `commands_of`, but the first field of some hashes expires."""
    expiring = [("HPEXPIRE", f"key:{number}", DAY_MS - number, "FIELDS", 1, "field 0")] if number % 21 == 1 else []
    return commands_of(number) + expiring


class Key(NamedTuple):
    """ends_ms: the dates at which the key and its first field end, or a negative number."""

    digest: int
    ends_ms: tuple[int, ...]


def read_keys(member: Member) -> dict[bytes, Key]:
    """Read all keys but the shared ones, slot by slot: a pipeline is slow if it changes the group often."""
    found = {}
    with member.client(PATIENCE_S) as client:
        names = sorted({name for page in names_in(client, 0) for name in page} - {*SHARED}, key=hash_slot)
        for page in (names[at : at + PIPELINE] for at in range(0, len(names), PIPELINE)):
            about = about_keys(client, 0, page)
            hashes = [name for name in page if about[0, name][0] == b"hash"]
            replies = ask_all(client, [("HPEXPIRETIME", name, "FIELDS", 1, "field 0") for name in hashes])
            fields = dict(zip(hashes, replies, strict=True))
            for (_, name), (kind, end_ms, *rest) in about.items():
                found[name] = Key(hash(repr((kind, rest))), (end_ms, *fields.get(name, ())))
    return found


DATE_ERROR_MS = 100
"""Each group turns its running time into dates by itself."""


def assert_kept(expected: dict[bytes, Key], found: dict[bytes, Key], later_ms_max: float) -> None:
    assert expected.keys() == found.keys(), f"lost or new: {list(expected.keys() ^ found.keys())[:5]}"
    for name, key in expected.items():
        assert key.digest == found[name].digest, f"{name!r} has another value"
        for old, new in zip(key.ends_ms, found[name].ends_ms, strict=True):
            is_kept = new == old if old < 0 else old - DATE_ERROR_MS <= new <= old + later_ms_max
            assert is_kept, f"{name!r} ended at {old}, and ends at {new}"


def keys_at(client: Client) -> int:
    """How many keys of database 0 a member has itself."""
    return sum(map(int, re.findall(rb"db0:keys=(\d+)", client("INFO", "keyspace"))))


# ---- the clients

SHARED = [b"%b:%d" % (kind, number) for kind in (b"text", b"counter") for number in range(32)]
"""The keys whose history is checked."""

PAUSE_S = 0.002


class Connection:
    """A client of one member. It waits for its member while that is down."""

    def __init__(self, member: Member, load: Load) -> None:
        self._member, self._load = member, load
        self._client: Client | None = None

    def ask(self, commands: Sequence[Command]) -> list[Any] | None:
        """Return the replies. None: the member was killed, so the outcome is unknown."""
        began_s = time.monotonic()
        try:
            self._client = self._client or wait_until("the member serves", self._connect, START_S_MAX)
            began_s = time.monotonic()
            replies = ask_all(self._client, list(commands))
        except ConnectionError:
            if not self._load.expects_kills:
                raise
            self.close()
            return None
        self._load.waits_s.append(time.monotonic() - began_s)
        return replies

    def _connect(self) -> Client | None:
        status = self._member.status()
        return self._member.client(PATIENCE_S) if status and status["leader"] else None

    def close(self) -> None:
        if self._client is not None:
            self._client.sock.close()
        self._client = None


class Load:
    """Each member has a client that works on the shared keys. One more client replaces the other keys, each once.

    expected: what these keys must be. waits_s: how long each request has taken.
    """

    def __init__(self, cluster: GroupedCluster, keys: int) -> None:
        self.expects_kills = False
        self.history: list[Operation] = []
        self.waits_s: list[float] = []
        self._members = list(cluster)
        self._first = read_keys(self._members[0])
        self.expected = dict(self._first)
        self._replacements = zip(Random(1).sample(range(keys), keys), Random(2).sample(range(keys), keys), strict=True)
        self._numbers = count()
        self._is_over = threading.Event()

    @contextmanager
    def running(self) -> Iterator[None]:
        self._is_over.clear()
        self.waits_s = []
        gc.disable()  # a collection would count as a wait
        with ThreadPoolExecutor(len(self._members) + 1) as pool:
            clients = [pool.submit(self._replace_keys), *(pool.submit(self._share, each) for each in self._members)]
            try:
                yield
            finally:
                self._is_over.set()
                gc.enable()
        for client in clients:
            client.result()

    def _share(self, member: Member) -> None:
        random = Random(next(self._numbers))
        with closing(Connection(member, self)) as connection:
            while not self._is_over.wait(PAUSE_S):
                self._record(connection, self._any_command(random))
            for key in SHARED:
                self._record(connection, [b"GET", key])

    def _any_command(self, random: Random) -> list[bytes]:
        key, value = random.choice(SHARED), b"<%d>" % next(self._numbers)
        if key.startswith(b"counter"):
            return [random.choice([b"GET", b"INCR"]), key]
        name = random.choice([b"GET", b"GET", b"APPEND", b"APPEND", b"SETNX", b"GETSET", b"DEL"])
        return [name, key] if name in (b"GET", b"DEL") else [name, key, value]

    def _record(self, connection: Connection, argv: list[bytes]) -> None:
        kind = Kind.READ if argv[0] == b"GET" else Kind.WRITE
        operation = Operation(next(self._numbers), kind, [argv], time.monotonic_ns() // 1000)
        replies = connection.ask([tuple(argv)])
        operation.returned_us = time.monotonic_ns() // 1000
        operation.outcome, operation.replies = (Outcome.UNKNOWN, []) if replies is None else (Outcome.OK, replies)
        self.history.append(operation)

    def _replace_keys(self) -> None:
        """A key becomes what another one was at first. So values of all types change while they are copied."""
        with closing(Connection(self._members[-1], self)) as connection:
            for number, model in self._replacements:
                name, other = f"key:{number}", f"key:{model}"
                made = [argv for argv in commands_for(model) if other in argv]
                commands = [tuple(name if word == other else word for word in argv) for argv in made]
                while connection.ask([("MULTI",), ("DEL", name), *commands, ("EXEC",)]) is None:
                    pass
                self.expected[name.encode()] = self._first[other.encode()]
                if self._is_over.wait(PAUSE_S):
                    return


# ---- moves, and kills


def move(cluster: GroupedCluster, target: int, first: int, last: int) -> None:
    """Give these slots of database 0 to a group. The command is repeated until it replies OK."""

    def has_moved() -> bool:
        try:
            with cluster.members[1].client(PATIENCE_S) as client:
                return bool(client("RAFT.GROUP", "MOVE", 0, target, "SLOTS", first, last))
        except ConnectionError:
            return False
        except ReplyError as error:
            if not str(error).startswith(("TIMEOUT", "TRYAGAIN", "CLUSTERDOWN", "UNKNOWN", "LOADING")):
                raise
            return False

    wait_until(f"group {target} has the slots {first} to {last}", has_moved, MOVE_S_MAX)


def divide(first: int, last: int, parts: int) -> list[tuple[int, int]]:
    size = last + 1 - first
    return [(first + size * part // parts, first + size * (part + 1) // parts - 1) for part in range(parts)]


KILLS = list(product(("while copying", "after Give", "after Take", "between portions"), ("source", "target")))
TURN_S = 0.03


@contextmanager
def paused(group: Cluster) -> Iterator[None]:
    for member in group:
        member.pause()
    try:
        yield
    finally:
        for member in group:
            if member.process is not None and member.process.poll() is None:
                member.resume()


def steps(source: Cluster, target: Cluster, giver: Client, taker: Client, has_ended: Future[None]) -> Iterator[str]:
    """Let two groups run in turns, and yield each step of their move while the other group is still paused. Between
    Give and Take, neither group has the keys of the portion. `giver`, `taker`: clients of their leaders."""
    given, taken = keys_at(giver), keys_at(taker)
    least, step = given + taken - len(SHARED), ""
    while not has_ended.done():
        with paused(target):
            time.sleep(TURN_S)
            given, moving = keys_at(giver), giver.status()["moving"] or []
            has_copied = b"keys_copied" in moving and moving[moving.index(b"keys_copied") + 1]
            if given + taken < least:
                step = "after Give"
            else:
                step = "between portions" if step == "after Take" else "while copying" if has_copied else ""
            yield step
        with paused(source):
            time.sleep(TURN_S)
            taken = keys_at(taker)
            if step == "after Give" and given + taken >= least:
                yield (step := "after Take")


def move_and_kill(cluster: GroupedCluster, source: int, target: int, slots: tuple[int, int], kill: Command) -> bool:
    """Return whether the move has shown the step. `kill`: one of `KILLS`."""
    groups = cluster.groups[source], cluster.groups[target]
    giver, taker = (group.wait_leader() for group in groups)
    step, victim = kill[0], giver if kill[1] == "source" else taker
    with ThreadPoolExecutor(1) as pool, giver.client(PATIENCE_S) as first, taker.client(PATIENCE_S) as second:
        moved = pool.submit(move, cluster, target, *slots)
        with closing(steps(*groups, first, second, moved)) as seen:
            is_hit = step in seen
            if is_hit:
                victim.kill()
        if is_hit:
            victim.start()
        moved.result()
    cluster.wait_whole()
    return is_hit


def move_with_kills(cluster: GroupedCluster, source: int, target: int, first: int, last: int) -> None:
    """Each kill has its own part of the slots."""
    for slots, kill in zip(divide(first, last, len(KILLS)), KILLS, strict=True):
        for _ in range(10):
            if move_and_kill(cluster, source, target, slots, kill):
                break
            move(cluster, source, *slots)
        else:
            raise AssertionError(f"no move has shown the step {kill[0]!r}")
        print(f"           the leader of group {source if kill[1] == 'source' else target} was killed {kill[0]}")


# ---- the whole


def run(directory: Path, keys: int, *, groups: int = 2, members: int = 3, kills: bool = False) -> list[float]:
    """Return which part of the keys each member had while the database was spread."""
    watch, began_s = Stopwatch(), time.monotonic()
    with GroupedCluster(directory, (members,) * groups, *PATIENT) as cluster:
        with cluster.groups[1].wait_leader().client(PATIENCE_S) as client:
            for numbers in (range(keys)[at : at + PIPELINE] for at in range(0, keys, PIPELINE)):
                ask_all(client, [command for number in numbers for command in commands_for(number)])
            fill(client, 0)
        load, shares = Load(cluster, keys), []
        watch.tell(f"database 0 has {len(load.expected)} keys")
        for has_kills, result in product((False, True) if kills else (False,), ("spread", "whole")):
            load.expects_kills = has_kills
            with load.running():
                for number, slots in list(enumerate(divide(0, SLOTS - 1, groups), 1))[1:]:
                    source, target = (1, number) if result == "spread" else (number, 1)
                    if has_kills:
                        move_with_kills(cluster, source, target, *slots)
                    else:
                        move(cluster, target, *slots)
            watch.tell(f"it is {result}. {_about(load.waits_s)}")
            assert_kept(load.expected, read_keys(cluster.members[1]), 1000 * (time.monotonic() - began_s))
            shares.append(_shares(cluster))
            watch.tell(
                f"all keys are equal. The members have {', '.join(f'{each:.3f}' for each in shares[-1])} of them"
            )
        assert shares[-1] == [1] * members + [0] * (groups - 1) * members
    check_history(load.history)
    unknown = sum(operation.outcome is Outcome.UNKNOWN for operation in load.history)
    watch.tell(f"the history of {len(load.history)} commands is linearizable. {unknown} have lost their member")
    return shares[0]


def _about(waits_s: list[float]) -> str:
    slow = sum(wait_s > 0.1 for wait_s in waits_s)
    return f"The longest wait of {len(waits_s)} requests: {1000 * max(waits_s):.0f} ms. {slow} were above 100 ms"


def _shares(cluster: GroupedCluster) -> list[float]:
    counts = {}
    for group in cluster.groups.values():
        group.wait_equal()
    for member in cluster:
        with member.client(PATIENCE_S) as client:
            counts[member] = keys_at(client)
    total = sum(counts[next(iter(group))] for group in cluster.groups.values())
    return [each / total for each in counts.values()]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument(
        "keys", type=int, nargs="?", default=1_000_000, help="with --kill, at least 3000 for each two groups"
    )
    parser.add_argument("--groups", type=int, default=2)
    parser.add_argument("--members", type=int, default=3, help="of each group")
    parser.add_argument("--kill", action="store_true", help="then do it again, and kill leaders at each step")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as directory:
        run(Path(directory), options.keys, groups=options.groups, members=options.members, kills=options.kill)


if __name__ == "__main__":
    main()

"""Random sequences of blocking commands from many clients, sent to two servers. Both must serve the same clients, in
the same order, with the same replies.

A *side* is anything that several clients can talk to. `RealSide` is a redis-server. `MachineSide` is a Redis machine
that knows the waiting clients, as it does on the leader. `ClusterSide` is a whole cluster.

A step is all that one client sends at once: a command, or a whole transaction. After each step, both sides report which
clients have got which replies.
"""

import re
import select
from collections.abc import Callable, Collection, Iterable
from contextlib import closing
from random import Random
from typing import Any, Protocol

from raftkv.machine.interface import Context, Waiter, waiting_of
from raftkv.machine.internal_commands import exec_command
from raftkv.redis.machine import RedisMachine
from tests.redis_machine.casework import START_MS
from tests.redis_machine.newer_servers import is_older_end_of_waiting
from tests.support.cluster import Cluster
from tests.support.redis_server import RespConnection, as_resp2

CLIENTS = 12
Step = list[list[bytes]]
"""The commands that a client sends at once. Several commands are a transaction, without its MULTI and EXEC."""

Heard = dict[int, Any]
"""Number of a client -> the reply that it has got: for a transaction, the reply to EXEC."""


class Side(Protocol):
    def tell(self, client: int, step: Step, expected: Collection[int] = ()) -> Heard:
        """Send a step, and return all replies that have arrived since the last step.

        `expected` has the clients that get a reply from the other side. Replies of real members take some time, so the
        side waits for these.
        """

    def close(self) -> None: ...


class RealSide:
    def __init__(self, port: int) -> None:
        self._clients = [RespConnection(port) for _ in range(CLIENTS)]
        self._observer = RespConnection(port)
        self._observer.call(b"FLUSHALL")
        self.is_redis_7_0 = b"redis_version:7.0." in self._observer.call(b"INFO", b"server")
        # These clients wait for ever. While no client waits for a list, redis-server does not note that a key has
        # become a list, and then serves the keys of a transaction in another order.
        self._idle = [RespConnection(port) for _ in range(3)]
        self._idle[0].send([b"BLPOP", b"idle", b"0"])
        self._idle[1].send([b"BZPOPMIN", b"idle", b"0"])
        self._idle[2].send([b"XREAD", b"BLOCK", b"0", b"STREAMS", b"idle", b"$"])

    def tell(self, client: int, step: Step, expected: Collection[int] = ()) -> Heard:
        connection = self._clients[client]
        is_transaction = len(step) > 1
        connection.send(*as_sent(step))
        # When the second reply arrives, the server has sent all replies to commands before the first PING.
        for _ in range(2):
            self._observer.call(b"PING")
        ready, _, _ = select.select([each._socket for each in self._clients], [], [], 0)
        heard: Heard = {}
        for number, each in enumerate(self._clients):
            if each._socket in ready:
                if number == client and is_transaction:
                    for _ in range(1 + len(step)):
                        each.receive()
                heard[number] = each.receive()
        return heard

    def close(self) -> None:
        for connection in (*self._clients, *self._idle, self._observer):
            connection.close()


class MachineSide:
    """Does the work of the leader: it keeps the waiting clients, and puts them into each entry."""

    def __init__(self) -> None:
        self.machine = RedisMachine()
        self._index = 0
        self._waiting: list[Waiter] = []

    def tell(self, client: int, step: Step, expected: Collection[int] = ()) -> Heard:
        command = step[0] if len(step) == 1 else exec_command(step, {}, [])
        spec = self.machine.commands[step[0][0].lower()]
        if len(step) == 1 and spec.wait_ms is not None and not waiting_of(self.machine).can_answer(command, 0):
            self._waiting.append(Waiter(client, 0, command))
            return {}
        return self._apply(client, command)

    def _apply(self, client: int, command: list[bytes]) -> Heard:
        self._index += 1
        context = Context(
            index=self._index,
            term=1,
            time_ms=START_MS,
            seed=self._index,
            version=RedisMachine.version,
            waiters=self._waiting,
        )
        [reply] = self.machine.handle_write(context, [command])
        served = dict(context.served)
        assert len(served) == len(context.served), "a client was served twice"
        self._waiting = [waiter for waiter in self._waiting if waiter.ticket not in served]
        assert not any(map(waiting_of(self.machine).can_serve, self._waiting)), (
            "a client still waits although it could be served"
        )
        return {number: as_resp2(each) for number, each in (served | {client: reply}).items()}

    def close(self) -> None:
        """There is nothing to close."""


class ClusterSide:
    """Three members in one thread. Clients talk to the member `at`; member 1 leads."""

    def __init__(self, at: int) -> None:
        self._cluster = Cluster(voters=3, at=at)
        self._clients = [self._cluster.connect() for _ in range(CLIENTS)]

    def tell(self, client: int, step: Step, expected: Collection[int] = ()) -> Heard:
        self._clients[client].send(*as_sent(step))
        if len(step) > 1:
            for _ in range(1 + len(step)):
                self._clients[client].receive()
        return {number: each.receive() for number, each in enumerate(self._clients) if not each.is_silent}

    def close(self) -> None:
        members = self._cluster.replicas.values()
        assert len({(member.applied, member.machine.state_hash()) for member in members}) == 1
        self._cluster.close()


def as_sent(step: Step) -> list[list[bytes]]:
    """Return the commands of a step as a client sends them."""
    return [[b"MULTI"], *step, [b"EXEC"]] if len(step) > 1 else step


# Random steps

Draw = Callable[[Random], Step]
"""Returns the next step of a client. waiting_streams.py has more such functions."""

KEYS = (b"a", b"b", b"c", b"d")


def draw_step(random: Random) -> Step:
    """Return the next step of a client."""
    if random.random() < 0.5:
        return [_draw_blocking(random)]
    count = random.choice((1, 1, 1, 2, 3, 5))
    return [command for _ in range(count) for command in _draw_change(random)]


def _draw_blocking(random: Random) -> list[bytes]:
    keys = [random.choice(KEYS) for _ in range(random.choice((1, 1, 2, 3)))]
    side, other_side = random.choice((b"LEFT", b"RIGHT")), random.choice((b"left", b"right"))
    count = random.choice(([], [b"COUNT", b"%d" % random.randint(1, 4)]))
    return random.choice(
        (
            [b"BLPOP", *keys, b"0"],
            [b"BRPOP", *keys, b"0"],
            [b"BLMPOP", b"0", b"%d" % len(keys), *keys, side, *count],
            [b"BLMOVE", keys[0], random.choice(KEYS), side, other_side, b"0"],
            [b"BRPOPLPUSH", keys[0], random.choice(KEYS), b"0"],
            [b"BZPOPMIN", *keys, b"0"],
            [b"BZPOPMAX", *keys, b"0"],
            [b"BZMPOP", b"0", b"%d" % len(keys), *keys, random.choice((b"MIN", b"MAX")), *count],
        )
    )


def _draw_change(random: Random) -> list[list[bytes]]:
    """Return commands that change keys. Before a value of another type is overwritten, it is deleted. Otherwise
    redis-server does not notice the new list, and leaves its clients waiting."""
    key, other = random.choice(KEYS), random.choice(KEYS)
    values = [b"%d" % random.randrange(100) for _ in range(random.choice((1, 1, 2, 4)))]
    scored = [arg for value in values for arg in (value, b"m" + value)]
    script = b"redis.call('rpush', KEYS[1], 's1', 's2') return redis.call('zadd', KEYS[2], 1, 's')"
    changes: tuple[Callable[[], list[list[bytes]]], ...] = (
        lambda: [[b"RPUSH", key, *values]],
        lambda: [[b"RPUSH", key, *values]],
        lambda: [[b"LPUSH", key, *values]],
        lambda: [[b"ZADD", key, *scored]],
        lambda: [[b"ZADD", key, *scored]],
        lambda: [[b"DEL", key]],
        lambda: [[b"DEL", key, other]],
        lambda: [[b"SET", key, b"x"]],
        lambda: [[b"LPOP", key]],
        lambda: [[b"ZPOPMIN", key]],
        lambda: [[b"RENAME", key, other]],
        lambda: [[b"COPY", key, other, b"REPLACE"]],
        lambda: [[b"LMOVE", key, other, b"LEFT", b"RIGHT"]],
        lambda: [[b"EXISTS", key], [b"DEL", b"d"], [b"SORT", key, b"BY", b"nosort", b"STORE", b"d"]],
        lambda: [[b"EXISTS", key], [b"DEL", b"d"], [b"ZUNIONSTORE", b"d", b"1", key]],
        lambda: [[b"EVAL", script, b"2", key, other]],
        lambda: [[b"BLPOP", key, b"0"], [b"BLMOVE", key, other, b"LEFT", b"LEFT", b"0"]],
    )
    return random.choice(changes)()


def _may_wait(step: Step) -> bool:
    return len(step) == 1 and (step[0][0].startswith(b"B") or b"BLOCK" in step[0])


def _comparable(heard: Heard) -> str:
    """Leave out two known differences: Redis 7.0 creates no consumer that gets nothing, and the counters of its groups
    miss trimmed entries."""
    return re.sub(r"b'(consumers|entries-read|lag)', \w+", "", repr(sorted(heard.items())))


class Play:
    """One sequence, sent to two sides. `served` counts the clients that were served after waiting."""

    def __init__(self, ours: Side, theirs: Side, seed: int, draw: Draw = draw_step) -> None:
        self._ours, self._theirs = ours, theirs
        self._draw = draw
        self._random = Random(seed)
        self._waiting: dict[int, Step] = {}
        self.told: list[tuple[int, Step]] = []
        self.served = 0

    def run(self, steps: int) -> None:
        """Send random steps. Raises AssertionError at the first difference."""
        for _ in range(steps):
            free = [client for client in range(CLIENTS) if client not in self._waiting]
            client = self._random.choice(free)
            step = self._draw(self._random)
            while (len(free) == 1 and _may_wait(step)) or self._is_newer(step):
                step = self._draw(self._random)
            self._tell(client, step)

    def _is_newer(self, step: Step) -> bool:
        """Whether a step may change two streams of a blocked reader, which gets only the first one from Redis 7.0."""
        if not (isinstance(self._theirs, RealSide) and self._theirs.is_redis_7_0) or _may_wait(step):
            return False
        named = {word for command in step for word in command}.intersection(KEYS)
        return any(
            b"STREAMS" in command and len(named.intersection(command)) > 1 for [command] in self._waiting.values()
        )

    def _tell(self, client: int, step: Step) -> None:
        self.told.append((client, step))
        theirs = self._theirs.tell(client, step)
        ours = self._ours.tell(client, step, theirs.keys())
        theirs |= {at: ours[at] for at in ours.keys() & theirs.keys() if is_older_end_of_waiting(ours[at], theirs[at])}
        assert _comparable(ours) == _comparable(theirs), self._story(ours, theirs)
        if client not in theirs:
            self._waiting[client] = step
        for number in theirs:
            self.served += self._waiting.pop(number, None) is not None

    def _story(self, ours: Heard, theirs: Heard) -> str:
        lines = [f"{client}: {b' | '.join(map(b' '.join, step)).decode()}" for client, step in self.told]
        return "\n".join([*lines, f"ours:   {ours}", f"theirs: {theirs}"])


def play_all(
    seeds: Iterable[int],
    make_ours: Callable[[], Side],
    make_theirs: Callable[[], Side],
    steps: int = 60,
    draw: Draw = draw_step,
) -> tuple[int, int]:
    """Play one sequence for each seed. Return the number of steps, and the number of clients that were served after
    waiting. Raises AssertionError at the first difference."""
    told = served = 0
    for seed in seeds:
        with closing(make_ours()) as ours, closing(make_theirs()) as theirs:
            play = Play(ours, theirs, seed, draw)
            play.run(steps)
            told += len(play.told)
            served += play.served
    return told, served

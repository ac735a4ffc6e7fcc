"""Sends one sequence of commands to a raftkv cluster and to a real redis-server, in every way that a client can send
it.

A `Pair` is a connection to each server. It sends the same commands to both, and compares each reply at once. Replies of
queued commands are compared when EXEC returns them. `Sides` are the two servers. `play` sends a sequence in one of the
`MODES`. At the end, it compares all keys that exist, and how they are stored.

The raftkv side is a cluster of three members (tests/support/cluster.py), which must have equal states in the end. All
replies have been encoded and decoded, and those through a follower have also travelled between members.
"""

from collections.abc import Iterator
from typing import Any, Final, NamedTuple, Self

from hypothesis import strategies as st

from raftkv.commands.replies import OK, Simple
from raftkv.redis.machine import RedisMachine
from tests.redis_machine.differences import OVERDUE_COUNTED, PFADD_ELEMENTS_MAX
from tests.redis_machine.differential import same_reply
from tests.redis_machine.newer_servers import as_in_redis_7, is_watched_alike, prepared
from tests.redis_machine.servers import REDIS_7, Server
from tests.redis_machine.words import DATABASES, KEYS, Argv
from tests.support.cluster import Client, Cluster
from tests.support.redis_server import RespConnection

QUEUED: Final = Simple("QUEUED")
SEEN: Final = frozenset({*KEYS, b"lex"})
"""Keys that are watched or examined whenever a line names them."""

LOOKS: Final = ((b"OBJECT", b"ENCODING"), (b"DUMP",), (b"PEXPIRETIME",))
"""Commands that examine each key that exists at the end."""

_DELETE_IF_CORRUPTED: Final = b"""
local count = redis.pcall('PFCOUNT', KEYS[1], KEYS[1])
if type(count) == 'table' and count.err:find('INVALIDOBJ') then redis.call('DEL', KEYS[1]) end
"""


class Mode(NamedTuple):
    """`at` is the member that clients talk to; member 1 leads. With `in_multi`, transactions begin and end between the
    lines. With `with_watchers`, other clients watch the keys of each line, and compare afterwards whether the keys have
    changed. With `with_exchange`, both servers restore the keys of each line before it, as one of them has dumped
    them."""

    name: str
    at: int = 1
    resp3: bool = False
    in_multi: bool = False
    with_watchers: bool = False
    with_exchange: bool = False


MODES: Final = (
    Mode("RESP2"),
    Mode("RESP3", at=2, resp3=True),
    Mode("RESP2 in MULTI", at=2, in_multi=True),
    Mode("RESP3 in MULTI", resp3=True, in_multi=True),
    Mode("WATCH", with_watchers=True),
    Mode("DUMP, RESTORE", at=2, resp3=True, with_exchange=True),
)

Marks = list[bytes]
"""The command before each line of a sequence: MULTI, EXEC, DISCARD, or none."""

MARKS: Final[st.SearchStrategy[Marks]] = st.lists(
    st.sampled_from([b""] * 8 + [b"MULTI"] * 3 + [b"EXEC"] * 2 + [b"DISCARD"]), min_size=20, max_size=80
)


class Pair:
    """`count` is the number of commands that were sent. `sent_names` has the names of the commands of all clients."""

    def __init__(self, ours: Client, theirs: RespConnection, sent_names: set[str], server: Server) -> None:
        self.ours, self.theirs, self.sent_names, self._server = ours, theirs, sent_names, server
        self.count = 0
        self._queue: list[Argv] = []

    def call(self, *argv: bytes) -> Any:
        """Send a command to both servers, and return our reply. Raises AssertionError if the replies differ and must
        not."""
        self.count += 1
        ours, theirs = self.ours.call(*argv), self.theirs.call(*argv)
        if theirs == QUEUED:
            self._queue.append(list(argv))
            assert ours == QUEUED, (argv, ours)
            return ours
        if argv[0] == b"EXEC" and isinstance(theirs, list):
            assert isinstance(ours, list), (self._queue, ours, theirs)
            assert len(ours) == len(theirs) == len(self._queue), (self._queue, ours, theirs)
            judged = zip(self._queue, ours, theirs, strict=True)
        else:
            judged = zip([list(argv)], [ours], [theirs], strict=True)
        for args, left, right in judged:
            known = as_in_redis_7(self._server, args, left, right)
            assert same_reply(args, left, known, self.sent_names), (args, left, right)
            self.sent_names.add(args[0].decode(errors="replace").lower())
        if argv[0] in (b"EXEC", b"DISCARD"):
            self._queue.clear()
        return ours

    def exchange(self, key: bytes, source: Client | RespConnection) -> None:
        """Let both servers replace the value of a key by what one of them, the source, has dumped."""
        self.call(b"DUMP", key)
        payload, expires_ms = source.call(b"DUMP", key), source.call(b"PEXPIRETIME", key)
        if payload is not None and self._server.has([b"RESTORE", key, b"0", payload]):
            reply = self.call(b"RESTORE", key, b"%d" % max(expires_ms, 0), payload, b"ABSTTL", b"REPLACE")
            assert reply == OK, (key, payload)
            self.call(b"XINFO", b"STREAM", key, b"FULL")  # other commands seldom show everything in a stream


class Sides:
    """`redis_port` belongs to a redis-server with DATABASES databases, which nobody else uses at this time. `at` has
    the same meaning as in `Mode`."""

    def __init__(self, redis_port: int, at: int = 1, server: Server = REDIS_7) -> None:
        self._cluster = Cluster(voters=3, at=at)
        self._redis_port, self._server = redis_port, server
        self._pairs: list[Pair] = []
        self._watchers: dict[bytes, Pair] = {}
        self._sent_names: set[str] = set()
        self._observer = self.pair()
        redis = self._observer.theirs
        redis.pipeline([[b"FLUSHALL"], [b"SCRIPT", b"FLUSH"], [b"FUNCTION", b"FLUSH"]])
        seconds, microseconds = redis.call(b"TIME")
        self._cluster.now_ms = int(seconds) * 1000 + int(microseconds) // 1000

    def pair(self, *, resp3: bool = False) -> Pair:
        """Connect another client."""
        theirs = RespConnection(self._redis_port, protocol=2 + resp3)
        self._pairs.append(Pair(self._cluster.connect(resp3), theirs, self._sent_names, self._server))
        return self._pairs[-1]

    @property
    def count(self) -> int:
        """The number of commands that all clients have sent."""
        return sum(pair.count for pair in self._pairs)

    def play(self, mode: Mode, sequence: list[tuple[int, Argv]], marks: Marks) -> None:
        """Send the sequence to both servers. Raises AssertionError if they differ and must not."""
        client = self.pair(resp3=mode.resp3)
        if mode.with_watchers:
            for database, argv in sequence:
                self._send_watched(client, database, argv)
        elif mode.with_exchange:
            for number, (database, argv) in enumerate(sequence):
                client.call(b"SELECT", b"%d" % database)
                for key in _keys_seen(argv):
                    client.exchange(key, client.ours if number % 2 else client.theirs)
                for args in with_preparation(argv, self._server):
                    client.call(*args)
        else:
            for argv in _script(self._server, sequence, marks if mode.in_multi else []):
                client.call(*argv)
                for key in _keys_seen(argv) if not mode.in_multi else ():
                    client.call(*LOOKS[0], key)
        self.compare_remaining_keys()

    def _send_watched(self, client: Pair, database: int, argv: Argv) -> None:
        watched = _keys_seen(argv) if is_watched_alike(self._server, argv) else []
        for key in watched:
            watcher = self._watchers.get(key) or self._watchers.setdefault(key, self.pair())
            watcher.call(b"SELECT", b"%d" % database)
            watcher.call(b"WATCH", key)
        client.call(b"SELECT", b"%d" % database)
        for args in with_preparation(argv, self._server):
            client.call(*args)
        for key in watched:
            self._watchers[key].call(b"MULTI")
            self._watchers[key].call(b"EXEC")

    def compare_remaining_keys(self) -> None:
        """Raises AssertionError if redis-server does not have the same keys as our members, stored in the same way, or
        if our members differ. One of them begins with a snapshot, and another one replays the whole log."""
        call = self._observer.call
        for number in range(DATABASES):
            call(b"SELECT", b"%d" % number)
            for key in call(b"KEYS", b"*"):
                for args in LOOKS:
                    call(*args, key)
            if self._server.has([b"BLESS"]):
                call(b"BLESS", b"SCAN", b"0", b"NO-EVICT")
        members = self._cluster.replicas.values()
        assert len({member.applied for member in members}) == 1
        restored = RedisMachine()
        restored.restore(iter(list(self._cluster.replicas[1].machine.snapshot())))
        machines = [restored, self._cluster.replayed(1).machine, *(member.machine for member in members)]
        assert len({machine.state_hash() for machine in machines}) == 1

    def close(self) -> None:
        for pair in self._pairs:
            pair.theirs.close()
        self._cluster.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exc: object) -> None:
        self.close()


def _script(server: Server, sequence: list[tuple[int, Argv]], marks: Marks) -> Iterator[Argv]:
    """Return all commands of a client, in order."""
    selected = 0
    before = iter(marks)
    is_queuing = False
    for database, argv in sequence:
        mark = next(before, b"")
        # In Valkey, a second MULTI spoils the transaction.
        if mark and not (mark == b"MULTI" and is_queuing and server.kind == "valkey"):
            is_queuing = mark == b"MULTI"
            yield [mark]
        if database != selected:
            selected = database
            yield [b"SELECT", b"%d" % database]
        yield from with_preparation(argv, server)
    if marks:
        yield [b"EXEC"]


def _keys_seen(argv: Argv) -> list[bytes]:
    return sorted(SEEN & set(argv[1:]))


def with_preparation(argv: Argv, server: Server = REDIS_7) -> Iterator[Argv]:
    """Return the line, and before it a command that makes both servers see the same keys, if one is needed."""
    if argv[0].decode(errors="replace").lower() in OVERDUE_COUNTED:
        yield [b"EXISTS", *KEYS]  # this removes expired keys
    if argv[0].lower() == b"pfadd" and len(argv[2:]) > PFADD_ELEMENTS_MAX:
        yield [b"EVAL", _DELETE_IF_CORRUPTED, b"1", argv[1]]
    yield from prepared(server, argv)

"""Notifications about keys: random commands must cause the same events as on a real redis-server, in the same order.

`python -m tests.redis_machine.test_notifications COUNT SEED` tries more sequences.
"""

import sys
from collections.abc import Iterator
from typing import Any

import pytest
from hypothesis import HealthCheck, Phase, given, seed, settings

from raftkv.commands.command import Kind
from raftkv.commands.replies import Push
from raftkv.machine.interface import changes_of
from raftkv.redis.engine.versions import NEWEST, REDIS_8_REPLIES_SINCE
from raftkv.redis.machine import RedisMachine
from raftkv.redis.notifications import events_in, normal_form
from raftkv.redis.registry import BUILT_IN, SPECS
from tests.redis_machine.casework import START_MS, context
from tests.redis_machine.differential import FAMILIES, families
from tests.redis_machine.newer_servers import same_events
from tests.redis_machine.servers import REDIS_7, Server
from tests.redis_machine.side_by_side import with_preparation
from tests.redis_machine.words import DATABASES, Argv
from tests.support.redis_server import RespConnection, start_redis_server

Message = tuple[bytes, bytes]
FLAGS = {"redis7": "KEAn", "valkey": "KEAn", "redis8": "KEAnocSTIV"}
END = b"__key-end__:"


class Listener:
    """Sends the same commands to a machine and to a redis-server, and collects the messages of both."""

    def __init__(self, port: int, flags: str) -> None:
        self._writer, self._reader = RespConnection(port), RespConnection(port, protocol=3)
        self._writer.pipeline([[b"FLUSHALL"], [b"SCRIPT", b"FLUSH"], [b"FUNCTION", b"FLUSH"]])
        self._writer.call(b"CONFIG", b"SET", b"notify-keyspace-events", flags.encode())
        self._reader.call(b"PSUBSCRIBE", b"__*__:*")
        seconds, microseconds = self._writer.call(b"TIME")
        self._now_ms = int(seconds) * 1000 + int(microseconds) // 1000
        self._machine = RedisMachine(DATABASES)
        changes_of(self._machine).report_events(flags, lambda channel, text: None)
        self._index = 0

    def from_raftkv(self, database: int, argv: Argv) -> list[Message]:
        """Execute the command on the machine, and return its messages."""
        self._index += 1
        entry = context(self._index, self._now_ms, {0: database})
        self._machine.handle_write(entry, [argv])
        return _without_expired([(channel, text) for channel, text, _ in entry.published])

    def from_redis(self, database: int, argv: Argv) -> list[Message]:
        """Execute the command on redis-server, and return its messages."""
        self._writer.pipeline([[b"SELECT", b"%d" % database], argv, [b"PUBLISH", END, b""]])
        messages: list[Message] = []
        while True:
            message = self._reader.receive()
            assert isinstance(message, Push)
            assert isinstance(message.items, list)
            channel: Any = message.items[2]
            text: Any = message.items[3]
            if channel == END:
                return _without_expired(messages)
            messages.append((channel, text))

    def close(self) -> None:
        self._writer.close()
        self._reader.close()


def _without_expired(messages: list[Message]) -> list[Message]:
    """Leave out messages about expired keys, because redis-server notices them later than raftkv."""
    return [(channel, text) for channel, text in messages if b"expired" not in (text, channel[-7:])]


def compare(port: int, family: str, seed_number: int, most: int, server: Server = REDIS_7) -> int:
    """Play random sequences, and return the number of their lines. Raises AssertionError at the first difference."""
    count = 0

    @seed(seed_number)
    @settings(
        max_examples=most,
        deadline=None,
        phases=[Phase.generate],
        database=None,
        suppress_health_check=list(HealthCheck),
    )
    @given(sequence=families(server)[family])
    def play(sequence: list[tuple[int, Argv]]) -> None:
        nonlocal count
        count += len(sequence)
        listener = Listener(port, FLAGS[server.kind])
        try:
            for database, line in sequence:
                for argv in with_preparation(line, server):
                    from_raftkv, from_redis = listener.from_raftkv(database, argv), listener.from_redis(database, argv)
                    assert same_events(server, argv, from_raftkv, from_redis), (argv, from_raftkv, from_redis)
        finally:
            listener.close()

    play()
    return count


@pytest.fixture(scope="module")
def redis_port() -> Iterator[int]:
    with start_redis_server("--databases", str(DATABASES)) as port:
        yield port


def test_every_writing_command_has_its_events() -> None:
    without = {"eval", "evalsha", "fcall", "script", "function", "flushdb", "flushall", "swapdb"}
    writing = {spec.name for spec in SPECS if spec.kind is Kind.WRITE}
    assert writing - without == set(events_in(BUILT_IN)), "the group of a write must be that of a data type, or generic"


@pytest.mark.parametrize(
    ("line", "events"),
    [("LMOVE a a", [b"rpush", b"lpop"]), ("LMOVEM a b", [b"rpush", b"lpop"]), ("LMOVEM a a", [b"rpush", b"lpop"])],
)
def test_the_events_of_a_move_have_the_order_of_redis_8_12(line: str, events: list[bytes]) -> None:
    machine, entry = RedisMachine(), context(2)
    machine.handle_write(context(1), [b"RPUSH a 1 2".split()])
    changes_of(machine).report_events("Kl", lambda channel, text: None)
    machine.handle_write(entry, [f"{line} LEFT RIGHT".encode().split()])
    assert [text for _, text, _ in entry.published] == events


def test_a_bitfield_that_overflows_tells_only_of_its_new_key() -> None:
    machine, entry = RedisMachine(), context(1)
    changes_of(machine).report_events("KAn", lambda channel, text: None)
    machine.handle_write(entry, [(b"BITFIELD a OVERFLOW FAIL SET u3 %d -2" % offset).split() for offset in (0, 80)])
    assert [text for _, text, _ in entry.published] == [b"new"]


@pytest.mark.parametrize("version", [REDIS_8_REPLIES_SINCE - 1, NEWEST])
@pytest.mark.parametrize(
    "line",
    [
        *("SET a 1 PX 5", "SET a 1 PXAT 1", "SET b 1 NX PXAT 1", "SET a 1 GET EXAT 1", "PSETEX b 5 1", "PEXPIREAT a 1"),
        *("GETEX a PXAT 1", "MSETEX 2 b 1 a 1 PXAT 1", "MSETEX 1 b 1 XX PXAT 1", "MSETEX 1 b 1 PX 5"),
        "EVAL redis.call('MSETEX',1,'b',1,'PXAT',1) 0",
    ],
)
def test_expired_events_are_the_same_whether_or_not_writes_are_observed(line: str, version: int) -> None:
    def published(flags: str) -> list[Any]:
        machine, entries = RedisMachine(), [context(1), context(2, START_MS + 10)]
        changes_of(machine).report_events(flags, lambda channel, text: None)
        assert machine.keyspace.databases[0].has_observers == ("l" in flags)
        for entry in entries:
            entry.version = version
            machine.handle_write(entry, [b"SET a 1".split(), b"SET c 1 PX 1".split(), line.encode().split()])
        return [entry.published for entry in entries]

    assert published("KEx") == published("KExl") != [[], []]


@pytest.mark.long
@pytest.mark.redis
@pytest.mark.parametrize("family", FAMILIES)
def test_random_commands_cause_the_same_events(redis_port: int, family: str) -> None:
    compare(redis_port, family, 1, 10)


@pytest.mark.long
@pytest.mark.parametrize("family", FAMILIES)
def test_a_single_class_has_the_same_events_as_among_others(family: str) -> None:
    """With the class n, the events of every write are named."""

    def published(flags: str, sequence: list[tuple[int, Argv]]) -> list[Message]:
        machine, entry = RedisMachine(DATABASES), context(1)
        changes_of(machine).report_events(flags, lambda channel, text: None)
        machine.handle_write(entry, [argv for _, line in sequence for argv in with_preparation(line, REDIS_7)])
        return [(channel, event) for channel, event, _ in entry.published if event != b"new"]

    @settings(max_examples=10, deadline=None, phases=[Phase.generate], suppress_health_check=list(HealthCheck))
    @given(sequence=families(REDIS_7)[family])
    def play(sequence: list[tuple[int, Argv]]) -> None:
        for letter in "g$lshzxt":
            assert published(f"K{letter}", sequence) == published(f"K{letter}n", sequence), letter

    play()


@pytest.mark.slow
@pytest.mark.redis
@pytest.mark.parametrize("text", ["", "KEA", "AKE", "Kx", "xeKEg$", "KEAnm", "n", "KEq", "A", "K$lshz", "Kng"])
def test_config_get_shows_the_setting_as_redis_does(redis_port: int, text: str) -> None:
    with RespConnection(redis_port) as connection:
        changed = connection.call(b"CONFIG", b"SET", b"notify-keyspace-events", text.encode())
        shown = connection.call(b"CONFIG", b"GET", b"notify-keyspace-events")[1].decode()
        connection.call(b"CONFIG", b"SET", b"notify-keyspace-events", b"")
    if text == "KEAnm":
        assert (normal_form(text), shown) == ("AnKEm", "AKEm"), (
            "redis-server does not show the n here, which is its fault"
        )
        return
    assert normal_form(text) == (None if "invalid" in repr(changed).lower() else shown)


if __name__ == "__main__":
    with start_redis_server("--databases", str(DATABASES)) as found_port:
        for name in FAMILIES:
            compare(found_port, name, int(sys.argv[2]), int(sys.argv[1]))
            print(f"{name}: the same")

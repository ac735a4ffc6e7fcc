"""A simulated client that fills a database of its own with keys of all types, so that moves have something to carry.
`invariants/moved_keys.py` checks what arrives.

The client also looks at the whole database, and sometimes flushes it:

  all keys           KEYS and DBSIZE see each key once, and SCAN at least once. None of them sees a flushed key.
"""

from functools import partial
from typing import Final

from raftkv.commands.command import Kind
from raftkv.testing.failure import RuleBroken
from tests.simulator.clients import Clients, Commands, SpecialClients
from tests.simulator.history import Operation, Outcome, outcomes_of

WRITES: Final = (
    b"SET S TOKEN",
    b"APPEND S TOKEN",
    b"HSET H TOKEN TOKEN",
    b"RPUSH L TOKEN TOKEN TOKEN",
    b"SADD M TOKEN TOKEN",
    b"ZADD Z 1 TOKEN 2 TOKEN",
    b"XADD X * field TOKEN",
    b"XGROUP CREATE X group 0 MKSTREAM",
    b"XREADGROUP GROUP group TOKEN COUNT 1 STREAMS X >",
    b"SET s TOKEN PX TTL",
    b"SET s TOKEN PX TTL",
    b"PERSIST s",
    b"DEL s",
    b"HSETEX h PX TTL FIELDS 1 TOKEN value",
    b"HSETEX h PX TTL FIELDS 1 TOKEN value",
    b"RPUSH l TOKEN TOKEN",
    b"PEXPIRE l 2000 NX",
    b"LPOP l",
)
"""A single letter stands for one of several keys. Only a flush removes those with a capital letter."""

TAGS: Final = (b"", b"", b"{one}", b"{two}")
TTLS_MS: Final = (20, 300, 3000, 100_000)


class DataClient(SpecialClients):
    """It sends one request at a time, and so knows which keys there are."""

    kind = "data"

    def __init__(self, clients: Clients) -> None:
        super().__init__(clients)
        self._certain: set[bytes] = set()
        self._possible: set[bytes] = set()
        """The keys that exist, and those that may."""

        self._late: set[bytes] = set()
        """Keys that a write with an unknown outcome may make at any time."""

        self._may_flush_late = False

    def start(self) -> None:
        if self.scenario.groups > 1 and self.scenario.has_data_client:
            self._go_on()

    def _go_on(self) -> None:
        [act] = self.random.choices((self._write, self._look, self._flush), (40, 10, 1))
        self.think(act, between_us=(100, 10_000))

    def _ask(self, kind: Kind, commands: Commands, then: partial[None]) -> None:
        if self.clients.working:
            self.clients.ask(self.any_member(), kind, commands, then, self.scenario.data_database).is_part = True

    # ---- writes

    def _write(self) -> None:
        keys, commands = [], []
        for line in self.random.choices(WRITES, k=4):
            number, words = self.random.randrange(len(TAGS)), line.split()
            [at] = [at for at, word in enumerate(words) if len(word) == 1 and word.isalpha()]
            words[at] += b"%d%b" % (number, TAGS[number])
            keys.append(words[at])
            commands.append(list(map(self._filled_in, words)))
        self._ask(Kind.WRITE, commands, partial(self._on_written, keys))

    def _filled_in(self, word: bytes) -> bytes:
        if word == b"TTL":
            return b"%d" % self.random.choice(TTLS_MS)
        return self.clients.token() if word == b"TOKEN" else word

    def _on_written(self, keys: list[bytes], operation: Operation) -> None:
        for key, argv, outcome in zip(keys, operation.commands, outcomes_of(operation), strict=True):
            if outcome is Outcome.UNKNOWN:
                self._late.add(key)
            elif outcome is Outcome.OK:
                self._possible.add(key)
                if key[:1].isupper() and argv[0] != b"XREADGROUP" and not self._may_flush_late:
                    self._certain.add(key)
        self._go_on()

    def _flush(self) -> None:
        self._ask(Kind.WRITE, [[b"FLUSHDB"]], partial(self._on_flushed))

    def _on_flushed(self, operation: Operation) -> None:
        if operation.outcome is not Outcome.NOT_DONE:
            self._certain.clear()
        if operation.replies == [b"OK"]:
            self._possible.clear()
        self._may_flush_late = self._may_flush_late or operation.outcome is Outcome.UNKNOWN
        self._go_on()

    # ---- reads

    def _look(self) -> None:
        argv = self.random.choice(([b"DBSIZE"], [b"KEYS", b"*"], [b"SCAN", b"0", b"COUNT", b"8"]))
        self._ask(Kind.READ, [argv], partial(self._on_seen, []))

    def _on_seen(self, scanned: list[bytes], operation: Operation) -> None:
        [argv], possible = operation.commands, self._possible | self._late
        match operation.replies if operation.outcome is Outcome.OK else None:
            case [int(size)] if not len(self._certain) <= size <= len(possible):
                raise RuleBroken("all keys", f"DBSIZE is {size}, not {len(self._certain)} to {len(possible)}")
            case [[b"0", list(keys)]]:
                self._check(sorted({*scanned, *keys}), possible)
            case [[bytes(cursor), list(keys)]]:
                return self._ask(Kind.READ, [[b"SCAN", cursor, *argv[2:]]], partial(self._on_seen, scanned + keys))
            case [list(keys)]:
                self._check(keys, possible)
        return self._go_on()

    def _check(self, keys: list[bytes], possible: set[bytes]) -> None:
        if len(keys) != len({*keys}) or not self._certain <= {*keys} <= possible:
            missing, others = sorted(self._certain - {*keys}), sorted({*keys} - possible)
            raise RuleBroken("all keys", f"{sorted(keys)} lacks {missing}, has {others}, or has a key twice")

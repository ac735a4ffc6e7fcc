"""BLPOP and the other commands whose client waits until there is an element to take.

This file only says what a client wants: see `Wait`. The waiting itself is done elsewhere:

    frontend/parts/blocking/clients.py   the client's side: the time limit, CLIENT UNBLOCK, a closed connection
    replica/parts/blocking/queue.py      the leader knows who waits, and names clients in the entry that may serve them
    redis/serving.py                     every member serves them while it executes that entry

The handlers of these commands never wait. They run inside MULTI and scripts, and when an element is there already.
Without an element they reply null.
"""

from abc import ABC, abstractmethod
from collections.abc import Callable
from typing import Any, ClassVar, Final

from raftkv.commands.command import fits
from raftkv.commands.numbers import INT64_MAX
from raftkv.commands.refusals import Refused
from raftkv.commands.replies import NULL_ARRAY, Error, Reply
from raftkv.commands.specs import Specs
from raftkv.machine.envelope import decode_envelope
from raftkv.redis.engine.database import Database
from raftkv.redis.engine.values import Collection, type_name
from raftkv.redis.engine.versions import REDIS_8_12_REPLIES_SINCE, REDIS_8_REPLIES_SINCE, SECOND_RELEASE
from raftkv.redis.handlers import costs
from raftkv.redis.handlers.arguments import remembering
from raftkv.redis.math.long_double import parse_long_double
from raftkv.redis.put_back import note_pop
from raftkv.redis.types.list import commands as lists
from raftkv.redis.types.list.value import List
from raftkv.redis.types.stream.delivery import XREADGROUP_ARITY, claim_due_ms, read_as_group
from raftkv.redis.types.stream.reading import ReadOptions, read_options
from raftkv.redis.types.stream.value import Stream
from raftkv.redis.types.zset import commands as zsets
from raftkv.redis.types.zset import moving
from raftkv.redis.types.zset.value import SortedSet

command: Final = Specs("list", acl="list", version=SECOND_RELEASE)

SEEN_AGE_MS_MAX: Final = 2000
"""A consumer that polls an empty stream causes one write in this time."""

_NOT_A_TIMEOUT: Final = Error("ERR timeout is not a float or out of range")
_NEGATIVE_TIMEOUT: Final = Error("ERR timeout is negative")
_TIMEOUT_TOO_LONG: Final = Error("ERR timeout is out of range")


def read_timeout(text: bytes) -> int:
    """Convert a time limit in seconds to milliseconds. 0 means for ever. Raises Refused."""
    number = parse_long_double(text)
    if number is None:
        raise Refused(_NOT_A_TIMEOUT)
    if isinstance(number, float):
        raise Refused(_TIMEOUT_TOO_LONG if number > 0 else _NEGATIVE_TIMEOUT)
    mantissa, exponent = number[0] * 1000, number[1]
    milliseconds = mantissa << exponent if exponent >= 0 else -(-mantissa >> -exponent)  # rounded up
    if not 0 <= milliseconds <= INT64_MAX:
        raise Refused(_TIMEOUT_TOO_LONG if milliseconds > 0 else _NEGATIVE_TIMEOUT)
    return milliseconds


class Wait(ABC):
    """What a blocking command waits for: an element of any of its keys. The first key that has one is used.

    keys: the keys, in the client's order.
    timeout_ms: how long the client wants to wait. 0 means for ever.
    value_type: the type that a key must hold.
    length_command: a read that fails for other types. Empty: `take` reports these itself, or they are no error.
    nothing: the reply of a command that must not wait.
    needs_growth: whether a key that has elements may still have too few.
    gives_back: whether `give_back` returns a command.
    blocks: False if waiting is pointless, so that the client gets `nothing` at once.
    """

    value_type: ClassVar[type[Collection]]
    length_command: ClassVar[bytes] = b""
    nothing: ClassVar[Reply] = NULL_ARRAY
    needs_growth = False
    blocks = True
    gives_back: ClassVar[bool] = False

    def __init__(self, keys: list[bytes], timeout_ms: int) -> None:
        self.keys = keys
        self.timeout_ms = timeout_ms

    @property
    def kind(self) -> bytes:
        """What the client competes for: see `Waiting.awaited_kind`."""
        return self.value_type.type_name.encode()

    def is_ready(self, db: Database, name: bytes) -> bool:
        """Whether `take` can be called for this key."""
        return type_name(db.peek_stored(name)) == self.value_type.type_name

    def may_be_answered(self, db: Database) -> bool:
        """Whether an ordinary write would have a reply other than `nothing`: an element, or the error for a key of
        another type."""
        return any(db.peek_stored(name) is not None for name in self.keys)

    def failing_read(self, db: Database) -> list[bytes] | None:
        """Return a read that fails with WRONGTYPE, if the first key that exists has another type. See
        `Waiting.failing_read`."""
        for name in self.keys if self.length_command else ():
            if (value := db.peek_stored(name)) is not None:
                return None if type_name(value) == self.value_type.type_name else [self.length_command, name]
        return None

    def side_effects(self, db: Database, now_ms: int) -> list[list[bytes]]:  # noqa: ARG002
        """Return the writes that record a command which finds nothing. See `Waiting.side_effects`."""
        return []

    def due_ms(self, db: Database) -> int | None:  # noqa: ARG002
        """Return the time from which a key is ready, though nothing changes. None: time alone makes none ready."""
        return None

    def probe(self, name: bytes) -> list[bytes]:
        """Return a command that waits until the key `name` alone is ready, for AWAIT."""
        return [b"BLPOP" if self.value_type is List else b"BZPOPMIN", name, b"0"]

    @abstractmethod
    def take(self, db: Database, name: bytes) -> Reply:
        """Execute the command on the key `name`, which `is_ready`. Raises Refused."""

    def note_pop(self, db: Database, name: bytes) -> None:  # noqa: ARG002
        """Call this before `take` for a client that has not waited, and so has no ticket."""
        return

    def give_back(self, reply: Any) -> list[bytes] | None:  # noqa: ARG002
        """Return the command that puts back what `take` has taken. `reply`: the reply of `take`. None: nothing is lost
        if nobody sees this reply."""
        return None


class _Elements(Wait):
    """Elements from one end of a list. `count`: how many at most; None for one element without an array around it."""

    value_type = List
    length_command = b"LLEN"
    gives_back = True

    def __init__(self, keys: list[bytes], timeout_ms: int, *, left: bool, count: int | None = None) -> None:
        super().__init__(keys, timeout_ms)
        self._left = left
        self._count = count

    def take(self, db: Database, name: bytes) -> Reply:
        target = db.fetch_to_remove(name, List)
        assert target is not None
        taken = lists.remove_from_end(db, name, target, self._count or 1, left=self._left)
        return [name, *taken] if self._count is None else [name, taken]

    def note_pop(self, db: Database, name: bytes) -> None:
        note_pop(db, name, self._count or 1, from_start=self._left)

    def give_back(self, reply: Any) -> list[bytes] | None:
        taken = reply[1:] if self._count is None else list(reply[1])
        return [b"LPUSH" if self._left else b"RPUSH", reply[0], *reversed(taken)]


class _Move(Wait):
    """One element, which goes to another list."""

    value_type = List
    length_command = b"LLEN"
    nothing = None

    def __init__(self, source: bytes, target: bytes, timeout_ms: int, *, from_left: bool, to_left: bool) -> None:
        super().__init__([source], timeout_ms)
        self._target = target
        self._from_left = from_left
        self._to_left = to_left

    def take(self, db: Database, name: bytes) -> Reply:
        return lists.move(db, name, self._target, from_left=self._from_left, to_left=self._to_left)


class _MoveBatch(Wait):
    """Several elements, which go to another list together."""

    value_type = List
    length_command = b"LLEN"

    def __init__(self, source: bytes, target: bytes, timeout_ms: int, batch: lists.MoveOptions) -> None:
        super().__init__([source], timeout_ms)
        self._target = target
        self._batch = batch
        self.needs_growth = batch.least > 1

    @property
    def kind(self) -> bytes:
        """A client that waits for many elements does not hold up those that want fewer."""
        return b"list of %d" % self._batch.least if self.needs_growth else super().kind

    def is_ready(self, db: Database, name: bytes) -> bool:
        return super().is_ready(db, name) and len(db.values[name]) >= self._batch.least

    def probe(self, name: bytes) -> list[bytes]:
        return [b"BLMOVEM", name, name, b"LEFT", b"LEFT", b"0", b"EXACTLY", b"%d" % self._batch.least, b"BULK"]

    def take(self, db: Database, name: bytes) -> Reply:
        return lists.move_batch(db, name, self._target, self._batch)


class _Scored(Wait):
    """Members of a sorted set with the lowest or the highest scores. `count`: as for `_Elements`."""

    value_type = SortedSet
    length_command = b"ZCARD"
    gives_back = True

    def __init__(self, keys: list[bytes], timeout_ms: int, *, lowest: bool, count: int | None = None) -> None:
        super().__init__(keys, timeout_ms)
        self._lowest = lowest
        self._count = count

    def take(self, db: Database, name: bytes) -> Reply:
        target = db.fetch_to_remove(name, SortedSet)
        assert target is not None
        taken = zsets.remove_from_end(db, name, target, self._count or 1, lowest=self._lowest)
        if self._count is None:
            [(score, member)] = taken
            return [name, member, score]
        return [name, [[member, score] for score, member in taken]]

    def note_pop(self, db: Database, name: bytes) -> None:
        note_pop(db, name, self._count or 1, from_start=self._lowest)

    def give_back(self, reply: Any) -> list[bytes] | None:
        """A member that somebody has added again meanwhile keeps its new score."""
        taken = [reply[1:]] if self._count is None else reply[1]
        pairs = ((b"%.17g" % float(score), member) for member, score in taken)  # RESP2 has scores as strings
        return [b"ZADD", reply[0], b"NX", *(arg for pair in pairs for arg in pair)]


class _MoveScored(Wait):
    """Members with the lowest or the highest scores, which go to another sorted set."""

    value_type = SortedSet
    length_command = b"ZCARD"

    def __init__(self, source: bytes, target: bytes, timeout_ms: int, selection: moving.MovedRange) -> None:
        super().__init__([source], timeout_ms)
        self._target = target
        self._selection = selection
        self.blocks = source != target

    def take(self, db: Database, name: bytes) -> Reply:
        return moving.move_selected(db, name, self._target, self._selection)


class _GroupEntries(Wait):
    """Entries of streams that a consumer group has not seen yet, and with CLAIM those that have been pending long
    enough. A stream is also ready if it or its group is gone: the client then gets the error of a new
    XREADGROUP."""

    value_type = Stream

    def __init__(self, options: ReadOptions) -> None:
        # CLAIM reads entries to see whether a stream is ready, so it must not do that for each repeated name.
        names = options.names if options.claim_ms is None else [*dict.fromkeys(options.names)]
        super().__init__(names, options.timeout_ms or 0)
        self._options = options

    @property
    def kind(self) -> bytes:
        """Each group gets all entries, so only clients of the same group compete. What one of them may claim may be too
        young for another one."""
        claim_ms = self._options.claim_ms
        return (b"stream " if claim_ms is None else b"claim %d " % claim_ms) + (self._options.group or b"")

    def is_ready(self, db: Database, name: bytes) -> bool:
        stream = db.peek_stored(name)
        group = stream.groups.get(self._options.group or b"") if isinstance(stream, Stream) else None
        if not isinstance(stream, Stream) or group is None or stream.has_news_for(group):
            return True
        claim_ms = self._options.claim_ms
        due_ms = None if claim_ms is None else claim_due_ms(stream, group, claim_ms)
        return due_ms is not None and due_ms <= db.keyspace.log_time_ms

    def due_ms(self, db: Database) -> int | None:
        if self._options.claim_ms is None:
            return None
        times = [
            claim_due_ms(stream, stream.groups[self._options.group], self._options.claim_ms)
            for stream in map(db.peek, self.keys)
            if isinstance(stream, Stream) and self._options.group in stream.groups
        ]
        return min([each for each in times if each is not None], default=None)

    def probe(self, name: bytes) -> list[bytes]:
        claim = [] if self._options.claim_ms is None else [b"CLAIM", b"%d" % self._options.claim_ms]
        return [b"XREADGROUP", b"GROUP", self._options.group or b"", b"", *claim, b"STREAMS", name, b">"]

    def may_be_answered(self, db: Database) -> bool:
        reads_again = any(text != b">" for text in self._options.ids)
        return reads_again or any(self.is_ready(db, name) for name in self.keys)

    def side_effects(self, db: Database, now_ms: int) -> list[list[bytes]]:
        """No entry has the ID 0-0, so claiming it only creates the consumer and resets its idle time."""
        group_name, consumer_name = self._options.group or b"", self._options.consumer
        claims = []
        for name in dict.fromkeys(self.keys):
            stream = db.peek_stored(name)
            group = stream.groups.get(group_name) if isinstance(stream, Stream) else None
            consumer = None if group is None else group.consumers.get(consumer_name)
            if consumer is None or now_ms - consumer.seen_ms >= SEEN_AGE_MS_MAX:
                claims.append([b"XCLAIM", name, group_name, consumer_name, b"0", b"0-0"])
        return claims

    def take(self, db: Database, name: bytes) -> Reply:
        if db.keyspace.is_before(REDIS_8_REPLIES_SINCE):
            stream = db.fetch(name)
            if not isinstance(stream, Stream):
                return _STREAM_GONE
            if self._options.group not in stream.groups:
                return _GROUP_GONE
        names = [name]
        if not db.keyspace.is_before(REDIS_8_12_REPLIES_SINCE):  # a transaction may have added to several streams
            names = [each for each in self._options.names if each == name or self.is_ready(db, each)]
        return read_as_group(db, self._options._replace(names=names, ids=[b">"] * len(names)))


class _Probe(Wait):
    """The internal command AWAIT."""

    def __init__(self, inner: Wait) -> None:
        super().__init__(inner.keys, 0)
        self._inner = inner
        self.needs_growth = inner.needs_growth

    @property
    def kind(self) -> bytes:
        """Probes have a queue of their own, because they do not wait for locks."""
        return b"probe " + self._inner.kind

    def is_ready(self, db: Database, name: bytes) -> bool:
        return self._inner.is_ready(db, name)

    def due_ms(self, db: Database) -> int | None:
        return self._inner.due_ms(db)

    def take(self, db: Database, name: bytes) -> Reply:
        return 1 if self._inner.value_type is Stream else len(db.values[name])


_STREAM_GONE: Final = Error("UNBLOCKED the stream key no longer exists")
_GROUP_GONE: Final = Error("NOGROUP the consumer group this client was blocked on no longer exists")
"""The errors of Redis 7.0, for older entries."""


# What each command wants. These functions get a command with the right number of arguments, and raise Refused.


ReadWait = Callable[[list[bytes]], Wait]

_WAITS: Final[dict[bytes, tuple[int, ReadWait]]] = {}
"""Name of a blocking command -> its arity, and the function that reads its arguments."""


def _blocking(name: str, arity: int, flags: str, **more: Any) -> Callable[[ReadWait], ReadWait]:
    """Like `command`, for the function that reads the arguments of a blocking command. The handler is made from it."""

    def add(parse: ReadWait) -> ReadWait:
        read = remembering(parse)  # workers repeat their command, and its timeout is slow to parse

        def wait_ms(argv: list[bytes]) -> int | None:
            wait = read(argv)
            return wait.timeout_ms if wait.blocks else None

        @command(name, arity, flags, wait_ms=wait_ms, **more)
        def take_now(db: Database, argv: list[bytes]) -> Reply:
            try:
                wait = read(argv)
            except Refused as refused:
                is_old = refused.reply is _TIMEOUT_TOO_LONG and db.keyspace.is_before(REDIS_8_REPLIES_SINCE)
                raise Refused(_NEGATIVE_TIMEOUT if is_old else refused.reply) from None
            for each in wait.keys:
                if db.fetch_to_remove(each, wait.value_type) is not None:
                    wait.note_pop(db, each)
                    return wait.take(db, each)
            return wait.nothing

        _WAITS[name.encode()] = arity, read
        return parse

    return add


_POPPED_KEYS: Final = "RW access delete at 1 to -2"
_SORTED: Final = {"group": "sorted-set", "acl": "sortedset"}


@_blocking("brpop", -3, "write noscript blocking", keys=_POPPED_KEYS, event="rpop")
@_blocking("blpop", -3, "write noscript blocking", keys=_POPPED_KEYS, event="lpop")
def _bpop(argv: list[bytes]) -> Wait:
    return _Elements(argv[1:-1], read_timeout(argv[-1]), left=argv[0].lower() == b"blpop")


@_blocking("blmpop", -5, "write blocking", keys="RW access delete counted at 2")
def _blmpop(argv: list[bytes]) -> Wait:
    names, left, count = lists.read_lmpop(argv[2:])
    return _Elements(names, read_timeout(argv[1]), left=left, count=count)


@_blocking("blmove", 6, "write denyoom noscript blocking", keys="RW access delete; RW insert at 2", only_moves=True)
def _blmove(argv: list[bytes]) -> Wait:
    from_left, to_left = lists.read_side(argv[3]), lists.read_side(argv[4])
    return _Move(argv[1], argv[2], read_timeout(argv[5]), from_left=from_left, to_left=to_left)


@_blocking("blmovem", -6, "write denyoom blocking", **lists.MOVING_BATCH)
def _blmovem(argv: list[bytes]) -> Wait:
    from_left, to_left = lists.read_side(argv[3]), lists.read_side(argv[4])
    return _MoveBatch(argv[1], argv[2], read_timeout(argv[5]), lists.read_batch(from_left, to_left, argv[6:]))


@_blocking("brpoplpush", 4, "write denyoom noscript blocking", keys="RW access delete; RW insert at 2", only_moves=True)
def _brpoplpush(argv: list[bytes]) -> Wait:
    return _Move(argv[1], argv[2], read_timeout(argv[3]), from_left=False, to_left=True)


@_blocking("bzpopmax", -3, "write noscript blocking fast", keys=_POPPED_KEYS, event="zpopmax", **_SORTED)
@_blocking("bzpopmin", -3, "write noscript blocking fast", keys=_POPPED_KEYS, event="zpopmin", **_SORTED)
def _bzpop(argv: list[bytes]) -> Wait:
    return _Scored(argv[1:-1], read_timeout(argv[-1]), lowest=argv[0].lower() == b"bzpopmin")


@_blocking("bzmpop", -5, "write blocking", keys="RW access delete counted at 2", **_SORTED)
def _bzmpop(argv: list[bytes]) -> Wait:
    names, lowest, count = zsets.read_zmpop(argv[2:])
    return _Scored(names, read_timeout(argv[1]), lowest=lowest, count=count)


@_blocking(
    "bzmove", -5, "write denyoom blocking", cost=costs.moved_members, cost_use="upper limit", **moving.MOVING, **_SORTED
)
def _bzmove(argv: list[bytes]) -> Wait:
    lowest, timeout_ms = moving.read_end(argv[3]), read_timeout(argv[4])
    return _MoveScored(argv[1], argv[2], timeout_ms, moving.MovedRange(lowest, moving.read_count(argv[5:])))


_WAITS[b"xreadgroup"] = XREADGROUP_ARITY, lambda argv: _GroupEntries(read_options(argv))


@remembering
def wait_of(command: list[bytes]) -> Wait | None:
    """Return what a waiting command wants. None: it is no correct blocking command. Each member asks this several times
    for a client that waits."""
    envelope = decode_envelope(command)
    if envelope.is_probe:
        return None if (inner := wait_of(envelope.argv)) is None else _Probe(inner)
    found = _WAITS.get(command[0].lower()) if command else None
    if found is None or not fits(found[0], len(command)):
        return None
    try:
        return found[1](command)
    except Refused:
        return None


def is_ready(db: Database, argv: list[bytes]) -> Reply:
    """Execute AWAIT as a read. It replies 1 if a client that waits with the command inside is due to be served."""
    wait = wait_of(argv)
    if wait is None:
        return 0
    due_ms = wait.due_ms(db)
    is_due = due_ms is not None and due_ms <= db.keyspace.clock_ms
    return int(is_due or any(wait.is_ready(db, name) for name in wait.keys))

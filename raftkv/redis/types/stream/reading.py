"""Commands that read the entries of streams: XRANGE, XREAD and others. XREADGROUP shares the options of XREAD."""

from collections.abc import Iterable, Iterator
from typing import Final, NamedTuple

from raftkv.commands.numbers import INT64_MAX
from raftkv.commands.refusals import SYNTAX, Refused
from raftkv.commands.replies import (
    NULL_ARRAY,
    Error,
    KeyedReplies,
    LazyItems,
    Reply,
    printable,
    stream_id_text,
)
from raftkv.commands.specs import Specs
from raftkv.redis.engine.database import Database
from raftkv.redis.engine.limits import Budget
from raftkv.redis.engine.values import LISTED_MAX
from raftkv.redis.engine.versions import REDIS_8_REPLIES_SINCE, SECOND_RELEASE
from raftkv.redis.handlers import costs
from raftkv.redis.handlers.arguments import integer, option_pairs, remembering
from raftkv.redis.types.stream.ids import parse_id, parse_interval
from raftkv.redis.types.stream.node import ID_MAX
from raftkv.redis.types.stream.value import Stream

command: Final = Specs("stream", acl="stream", version=SECOND_RELEASE)

SIZE_BYTES_MAX: Final = 4 * 1024 * 1024
"""A higher MAXSIZE is lowered to this limit. Otherwise one command could spend minutes counting bytes."""
_SIZE_COST: Final = 4
"""The cost units to count the bytes of an entry. Each field takes one more."""

_UNBALANCED: Final = {
    name: Error(f"ERR Unbalanced {shown} list of streams: for each stream key an ID{others} must be specified.")
    for name, shown, others in (
        ("xread", "'xread'", ", '+', or '$'"),
        ("xreadgroup", "'xreadgroup'", " or '>'"),
        ("older xread", "XREAD", " or '$'"),
    )
}


def range_reply(
    stream: Stream, low: int, high: int, count: int | None = None, *, backwards: bool = False
) -> list[Reply] | LazyItems:
    """Return the entries from `low` to `high`, at most `count`."""
    listed = LISTED_MAX + 1 if count is None else min(count, LISTED_MAX + 1)
    found: list[Reply] = list(stream.entries(low, high, listed, backwards=backwards))
    if len(found) <= LISTED_MAX:
        return found
    total = stream.count(low, high)  # a long reply is made while it is being sent
    frozen = stream.copy_of_entries()
    total = total if count is None else min(count, total)
    return LazyItems(total, lambda: frozen.entries(low, high, total, backwards=backwards))


@command("xlen", 2, "readonly fast", keys="RO")
def xlen(db: Database, argv: list[bytes]) -> Reply:
    stream = db.peek_as(argv[1], Stream)
    return 0 if stream is None else stream.length


@command("xrange", -4, "readonly", keys="RO access", cost=costs.stream_range)
def xrange(db: Database, argv: list[bytes]) -> Reply:
    return _range(db, argv, argv[2], argv[3], backwards=False)


@command("xrevrange", -4, "readonly", keys="RO access", cost=costs.stream_range)
def xrevrange(db: Database, argv: list[bytes]) -> Reply:
    return _range(db, argv, argv[3], argv[2], backwards=True)


def _range(db: Database, argv: list[bytes], start: bytes, end: bytes, *, backwards: bool) -> Reply:
    low, high = parse_interval(start, end)
    count: int | None = None
    for _, text in option_pairs(argv[4:], b"COUNT"):
        count = max(0, integer(text))
    stream = db.peek_as(argv[1], Stream)
    if stream is None:
        return []
    if count == 0:
        return NULL_ARRAY
    reply = range_reply(stream, low, high, count, backwards=backwards)
    _add_long_reply(db, stream, len(reply))
    db.keyspace.spend_on_reply(min(len(reply), LISTED_MAX))  # that many entries have been read
    return reply


def _add_long_reply(db: Database, stream: Stream, entries: int) -> None:
    """Count the work of a long reply, for which `range_reply` goes through all nodes of the stream."""
    if entries > LISTED_MAX:
        costs.add_work(db, stream.length // costs.COUNTED_PER_UNIT)


class ReadOptions(NamedTuple):
    """The options of XREAD and XREADGROUP.

    count_max: at most this many entries of each stream; None: all.
    timeout_ms: how long to wait; 0: for ever; None: not at all.
    group, consumer, no_ack, claim_ms: only for XREADGROUP. claim_ms: the number after CLAIM, or None.
    limits: the numbers after MAXCOUNT and MAXSIZE, or None if there is neither.
    names, ids: the streams, and the text after each that tells where to begin.
    """

    count_max: int | None
    timeout_ms: int | None
    group: bytes | None
    consumer: bytes
    no_ack: bool
    names: list[bytes]
    ids: list[bytes]
    claim_ms: int | None
    limits: tuple[int, int] | None


class Room:
    """What MAXCOUNT and MAXSIZE leave for the rest of a reply. As in Redis, the entry that reaches MAXSIZE is the last
    one, so the first entry always has room. Bytes are counted as in RESP2, whatever the client speaks.

    For each stream, call `begin` and `take`. Then call `end` if the reply has this stream."""

    def __init__(self, budget: Budget, count: int, size_bytes: int) -> None:
        self._budget, self._count = budget, count
        self._has_size = size_bytes < INT64_MAX
        self._size_bytes = min(size_bytes, SIZE_BYTES_MAX) if self._has_size else size_bytes
        self._name_bytes = 0
        self._is_empty = True

    @property
    def is_full(self) -> bool:
        return self._count <= 0 or (self._size_bytes <= 0 and not self._is_empty)

    def begin(self, name: bytes) -> None:
        """Note the size of the stream's header. It counts only if the reply has this stream."""
        self._name_bytes = _array_bytes([name])

    def take[E: tuple[int, list[bytes] | None]](self, entries: Iterable[E]) -> Iterator[E]:
        """Yield the first entries, as far as there is room."""
        for entry in entries:
            self._size_bytes, self._name_bytes = self._size_bytes - self._name_bytes, 0
            if self.is_full:
                return
            if self._has_size:
                entry_id, fields = entry
                self._size_bytes -= _array_bytes([stream_id_text(entry_id)]) + _array_bytes(fields)
                self._budget.add(_SIZE_COST + len(fields or ()) // 2)
            self._count, self._is_empty = self._count - 1, False
            yield entry

    def end(self, count: int) -> None:
        """Count the name and the header of a stream towards the reply's size. `count`: how many entries of this stream
        the reply has."""
        self._size_bytes -= self._name_bytes + _header_bytes(count)


def _header_bytes(length: int) -> int:
    return len(str(length)) + 3


def _array_bytes(strings: list[bytes] | None) -> int:
    """Return the size of an array of strings in RESP2. Each string has its length, one sign and two line ends."""
    if strings is None:
        return _header_bytes(-1)
    lengths = list(map(len, strings))
    return _header_bytes(len(strings)) + sum(lengths) + len("".join(map(str, lengths))) + 5 * len(strings)


def read_options(argv: list[bytes], *, in_script: bool = False, has_0_3_options: bool = True) -> ReadOptions:
    """Read the options of XREAD and XREADGROUP. Raises Refused. Scripts must not use BLOCK."""
    if in_script:
        return _read_options(argv, in_script, has_0_3_options)
    return _usual_read_options(argv) if has_0_3_options else _usual_old_options(argv)


def _read_options(argv: list[bytes], in_script: bool = False, has_0_3_options: bool = True) -> ReadOptions:
    name = argv[0].lower().decode()
    only_group = "ERR The {} option is only supported by XREADGROUP. You called XREAD instead."
    count = timeout_ms = group = claim_ms = None
    limits: dict[bytes, int] = {}
    consumer, no_ack, at = b"", False, 1
    while at < len(argv):
        arg, more = argv[at].upper(), len(argv) - 1 - at
        if arg == b"STREAMS" and more:
            break
        if arg == b"BLOCK" and more:
            if in_script:
                text = f"ERR {printable(argv[0])} command is not allowed with BLOCK option from scripts"
                raise Refused(Error(text))
            timeout_ms = integer(argv[at + 1], Error("ERR timeout is not an integer or out of range"))
            if timeout_ms < 0:
                raise Refused(Error("ERR timeout is negative"))
            at += 2
        elif arg == b"COUNT" and more:
            count = integer(argv[at + 1])
            count = count if count > 0 else None
            at += 2
        elif arg == b"GROUP" and more >= 2:
            if name == "xread":
                raise Refused(Error(only_group.format("GROUP")))
            group, consumer = argv[at + 1 : at + 3]
            at += 3
        elif arg == b"NOACK":
            if name == "xread":
                raise Refused(Error(only_group.format("NOACK")))
            no_ack = True
            at += 1
        elif arg == b"CLAIM" and more and has_0_3_options:
            if name == "xread":
                raise Refused(Error(only_group.format("CLAIM")))
            claim_ms = integer(argv[at + 1], Error("ERR min-idle-time is not an integer or out of range"))
            if claim_ms < 0:
                raise Refused(Error("ERR min-idle-time must be a positive integer"))
            at += 2
        elif arg in (b"MAXCOUNT", b"MAXSIZE") and more and has_0_3_options:
            limits[arg] = integer(argv[at + 1])
            if limits[arg] < 1:
                raise Refused(Error(f"ERR {arg.decode()} must be a positive integer"))
            at += 2
        else:
            raise Refused(SYNTAX)
    args = argv[at + 1 :]
    if len(args) % 2:
        raise Refused(_UNBALANCED[name])
    if not args:
        raise Refused(SYNTAX)
    if name == "xreadgroup" and group is None:
        raise Refused(Error("ERR Missing GROUP option for XREADGROUP"))
    both = limits.get(b"MAXCOUNT", INT64_MAX), limits.get(b"MAXSIZE", INT64_MAX)
    if count is not None and both[0] < count:
        raise Refused(Error("ERR MAXCOUNT must be greater than or equal to COUNT"))
    names, ids = args[: len(args) // 2], args[len(args) // 2 :]
    return ReadOptions(count, timeout_ms, group, consumer, no_ack, names, ids, claim_ms, both if limits else None)


_usual_read_options: Final = remembering(_read_options)
"""Consumers send the same command again and again. While one waits, its options are read several times."""

_usual_old_options: Final = remembering(lambda argv: _read_options(argv, has_0_3_options=False))


@command(
    "xread",
    -4,
    "readonly blocking",
    keys="RO access half after STREAMS from 1",
    cost=costs.stream_read,
    wait_ms=lambda argv: read_options(argv).timeout_ms,
)
def xread(db: Database, argv: list[bytes], *, in_script: bool = False) -> Reply:
    """XREAD. This never waits: with BLOCK, the connection repeats the read (`frontend/parts/blocking/`)."""
    try:
        options = read_options(argv, in_script=in_script, has_0_3_options=db.keyspace.has_0_3_options)
    except Refused as refused:
        is_old = refused.reply is _UNBALANCED["xread"] and db.keyspace.is_before(REDIS_8_REPLIES_SINCE)
        raise Refused(_UNBALANCED["older xread"] if is_old else refused.reply) from None
    found: list[tuple[bytes, Reply]] = []
    ids: list[int] = []
    for name, text in zip(options.names, options.ids, strict=True):
        stream = db.peek_as(name, Stream)
        if text == b"$":
            ids.append(0 if stream is None else stream.last_id)
        elif text == b"+" and db.keyspace.has_0_3_options:
            ids.append(0 if stream is None else stream.newest_id - 1)
        elif text == b">":
            return Error(
                "ERR The > ID can be specified only when calling XREADGROUP using the GROUP <group> <consumer> option."
            )
        else:
            ids.append(parse_id(text))
    room = None if options.limits is None else Room(db.keyspace.budget, *options.limits)
    for name, after in zip(options.names, ids, strict=True):
        stream = db.peek_as(name, Stream)
        if stream is not None and stream.length and stream.newest_id > after:
            count = options.count_max
            if room is not None:
                room.begin(name)
                count = sum(1 for _ in room.take(stream.entries(after + 1, ID_MAX, count or INT64_MAX)))
                room.end(count)
            if count != 0:
                entries = range_reply(stream, after + 1, ID_MAX, count)
                costs.add_work(db, costs.ENTRY_COST * len(entries))
                _add_long_reply(db, stream, len(entries))
                found.append((name, entries))
    return KeyedReplies(found) if found else NULL_ARRAY


def later_reads(db: Database, argv: list[bytes]) -> dict[bytes, list[bytes]]:
    """Return how to go on with an XREAD that has found nothing: key -> the XREAD for when this key has changed. It only
    returns entries that are new from now on, so the last ID of the stream takes the place of ``$``."""
    options = read_options(argv)
    count = [b"COUNT", b"%d" % options.count_max] if options.count_max else []
    if options.limits is not None:
        count += [b"MAXCOUNT", b"%d" % options.limits[0], b"MAXSIZE", b"%d" % options.limits[1]]
    reads: dict[bytes, list[bytes]] = {}
    for name, text in zip(options.names, options.ids, strict=True):
        stream = db.peek(name)
        last_id = stream_id_text(stream.last_id if isinstance(stream, Stream) else 0)
        reads.setdefault(name, [b"XREAD", *count, b"STREAMS", name, last_id if text == b"$" else text])
    return reads

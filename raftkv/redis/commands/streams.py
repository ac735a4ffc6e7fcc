"""Commands on the entries of streams: XADD, XRANGE, XREAD and others. stream_groups.py has those of consumer groups."""

from __future__ import annotations

import re
from functools import lru_cache
from itertools import islice
from typing import Final, NamedTuple

from raftkv.commands.numbers import parse_integer
from raftkv.commands.refusals import NO_SUCH_KEY, SYNTAX, Refused
from raftkv.commands.replies import (
    NULL_ARRAY,
    OK,
    Error,
    KeyedReplies,
    LazyItems,
    Reply,
    printable,
    stream_id_text,
    wrong_arity,
)
from raftkv.commands.rows import Rows
from raftkv.compiled import has_compiled
from raftkv.redis.commands import costs
from raftkv.redis.commands.arguments import integer, option_pairs, remembering
from raftkv.redis.engine.database import Database
from raftkv.redis.engine.values import LISTED_MAX
from raftkv.redis.engine.versions import SECOND_RELEASE
from raftkv.redis.types.stream import ID_MAX, SEQUENCE_BITS, SEQUENCE_MAX, Stream, Trimming

command: Final = Rows("stream", acl="stream", version=SECOND_RELEASE)

_INVALID_ID: Final = Error("ERR Invalid stream ID specified as stream command argument")
_ID_LENGTH_MAX: Final = 127
_LIMIT_NODES: Final = 100
"""Without LIMIT, trimming with ~ deletes at most as many entries as this many full nodes have."""

_is_digits: Final = re.compile(rb"[+-]?[0-9]+").fullmatch


# IDs


def parse_id(text: bytes, sequence: int = 0, *, takes_ends: bool = False) -> int:
    """Return an ID. `sequence`: its second part if the text has only the first. `takes_ends`: whether "-" and "+" mean
    the lowest and the highest ID. Raises Refused."""
    if takes_ends and text in (b"-", b"+"):
        return 0 if text == b"-" else ID_MAX
    time, dash, rest = text.partition(b"-")
    if len(text) > _ID_LENGTH_MAX:
        raise Refused(_INVALID_ID)
    return _unsigned(time) << SEQUENCE_BITS | (_unsigned(rest) if dash else sequence)


def _unsigned(text: bytes) -> int:
    """Return an integer of 64 bits without a sign. Like Redis, this takes leading zeros, and negative numbers that have
    them, because Redis then uses a function of C."""
    number = parse_integer(text)
    if number is None and _is_digits(text):
        number = int(text)
        if -SEQUENCE_MAX <= number < 0:
            number += 1 << SEQUENCE_BITS
    if number is None or not 0 <= number <= SEQUENCE_MAX:
        raise Refused(_INVALID_ID)
    return number


def parse_interval(start: bytes, end: bytes) -> tuple[int, int]:
    """Return the lowest and the highest ID of a range. A limit that begins with "(" does not belong to it."""
    low = parse_id(start.removeprefix(b"("), takes_ends=not start.startswith(b"("))
    if start.startswith(b"("):
        if low == ID_MAX:
            raise Refused(Error("ERR invalid start ID for the interval"))
        low += 1
    high = parse_id(end.removeprefix(b"("), SEQUENCE_MAX, takes_ends=not end.startswith(b"("))
    if end.startswith(b"("):
        if high == 0:
            raise Refused(Error("ERR invalid end ID for the interval"))
        high -= 1
    return low, high


# Replies


def range_reply(
    stream: Stream, low: int, high: int, count: int | None = None, *, backwards: bool = False
) -> list[Reply] | LazyItems:
    """Return the entries from `low` to `high`, at most `count`."""
    listed = LISTED_MAX + 1 if count is None else min(count, LISTED_MAX + 1)
    found: list[Reply] = list(islice(stream.entries(low, high, backwards=backwards), listed))
    if len(found) <= LISTED_MAX:
        return found
    total = stream.count(low, high)  # a long reply is made while it is being sent
    frozen = stream.copy_of_entries()
    total = total if count is None else min(count, total)
    return LazyItems(total, lambda: islice(frozen.entries(low, high, backwards=backwards), total))


# XADD and XTRIM


class _TrimOptions:
    """Reads MAXLEN, MINID and LIMIT, with the error texts of Redis."""

    def __init__(self) -> None:
        self.strategy: bytes = b""
        self._threshold = 0
        self._by_nodes = False
        self._limit: int | None = None

    def take(self, argv: list[bytes], at: int) -> int:
        """Read the option at `at`. Return the position after it, or `at` if there is no such option."""
        word, more = argv[at].upper(), len(argv) - 1 - at
        if word in (b"MAXLEN", b"MINID") and more:
            if self.strategy:
                raise Refused(Error("ERR syntax error, MAXLEN and MINID options at the same time are not compatible"))
            self._by_nodes = more >= 2 and argv[at + 1] == b"~"
            at += 1 + (more >= 2 and argv[at + 1] in (b"~", b"="))
            if word == b"MINID":
                self._threshold = parse_id(argv[at])
            else:
                self._threshold = integer(argv[at])
                if self._threshold < 0:
                    raise Refused(Error("ERR The MAXLEN argument must be >= 0."))
            self.strategy = word
            return at + 1
        if word == b"LIMIT" and more:
            self._limit = integer(argv[at + 1])
            if self._limit < 0:
                raise Refused(Error("ERR The LIMIT argument must be >= 0."))
            return at + 2
        return at

    def trimming(self, node_entries_max: int) -> Trimming | None:
        """Return what to delete, or None if there was no such option. Raises Refused."""
        if not self.strategy:
            if self._limit:
                raise Refused(Error("ERR syntax error, LIMIT cannot be used without specifying a trimming strategy"))
            return None
        if self._limit is not None and not self._by_nodes:
            raise Refused(Error("ERR syntax error, LIMIT cannot be used without the special ~ option"))
        limit = self._limit or 0
        if self._by_nodes and self._limit is None:
            limit = _LIMIT_NODES * node_entries_max
            limit = min(limit, 1_000_000) if limit > 0 else 10_000
        if self.strategy == b"MINID":
            return Trimming(first_id=self._threshold, by_nodes=self._by_nodes, limit=limit)
        return Trimming(length=self._threshold, by_nodes=self._by_nodes, limit=limit)


@command(
    "xadd",
    -5,
    "write denyoom fast",
    keys="RW update: UPDATE instead of INSERT because of the optional trimming feature",
)
@has_compiled
def xadd(db: Database, argv: list[bytes]) -> Reply:
    if argv[2] == b"*":
        makes_stream, trimming, wanted, at = True, None, None, 2
    else:
        makes_stream, trimming, wanted, at = _options_of_xadd(argv, db.keyspace.thresholds.stream_node_max_entries)
    fields = argv[at + 1 :]
    if not fields or len(fields) % 2:
        return wrong_arity("xadd")
    if wanted == (0, True):
        return Error("ERR The ID specified in XADD must be greater than 0-0")
    stream = db.fetch_as(argv[1], Stream)
    if stream is None:
        if not makes_stream:
            return None
        stream = Stream()
    keyspace = db.keyspace
    assert keyspace.entry is not None
    entry_id = _new_id(stream.last_id, keyspace.entry.date_ms, wanted)
    if entry_id is None:
        if stream.last_id == ID_MAX:
            return Error("ERR The stream has exhausted the last possible ID, unable to add more items")
        return Error("ERR The ID specified in XADD is equal or smaller than the target stream top item")
    stream.add(entry_id, fields, keyspace.thresholds)
    if trimming is not None and stream.trim(*trimming):
        db.tell(argv[1], b"xtrim")
    db.put(argv[1], stream)  # also if it is not new, because clients may wait for this entry
    return stream_id_text(entry_id)


class _Options(NamedTuple):
    """The options of an XADD. trimming: what to delete. wanted: see `_wanted_id`. at: the position of the ID."""

    makes_stream: bool
    trimming: Trimming | None
    wanted: tuple[int, bool] | None
    at: int


def _options_of_xadd(argv: list[bytes], node_entries_max: int) -> _Options:
    if b"*" in argv[3:8]:
        at = argv.index(b"*", 3)
        try:
            return _usual_options(tuple(argv[2 : at + 1]), node_entries_max)
        except Refused:
            pass  # this was no ID, but a value
    return _read_options_of_xadd(argv, node_entries_max)


@lru_cache(maxsize=256)
def _usual_options(words: tuple[bytes, ...], node_entries_max: int) -> _Options:
    """Return the options if `words` are all of them, with the ID ``*``. Most clients send the same ones each time.
    Raises Refused."""
    found = _read_options_of_xadd([b"XADD", b"", *words], node_entries_max)
    if found.at != len(words) + 1:
        raise Refused(SYNTAX)
    return found


def _read_options_of_xadd(argv: list[bytes], node_entries_max: int) -> _Options:
    options, makes_stream, at = _TrimOptions(), True, 2
    while at < len(argv) and argv[at] != b"*":
        behind = options.take(argv, at)
        if behind == at:
            if argv[at].upper() != b"NOMKSTREAM":
                break
            makes_stream = False
            behind += 1
        at = behind
    wanted = _wanted_id(argv[at]) if at < len(argv) else None
    return _Options(makes_stream, options.trimming(node_entries_max), wanted, at)


def _wanted_id(text: bytes) -> tuple[int, bool] | None:
    """Return the ID that an XADD asks for, and whether its sequence number is given. None: any ID ("*")."""
    if text == b"*":
        return None
    if text.endswith(b"-*") and text.count(b"-") == 1:
        return parse_id(text[:-2]), False
    return parse_id(text), True


def _new_id(last: int, date_ms: int, wanted: tuple[int, bool] | None) -> int | None:
    """Return the ID for a new entry, or None if there is none above `last`, the highest one so far."""
    if wanted is None:
        entry_id = date_ms << SEQUENCE_BITS
        if entry_id > last:
            return entry_id
        return last + 1 if last < ID_MAX else None
    entry_id, is_complete = wanted
    if not is_complete and last >> SEQUENCE_BITS == entry_id >> SEQUENCE_BITS:
        return last + 1 if last & SEQUENCE_MAX < SEQUENCE_MAX else None
    return entry_id if entry_id > last else None


@command("xtrim", -4, "write", keys="RW delete")
def xtrim(db: Database, argv: list[bytes]) -> Reply:
    options, at = _TrimOptions(), 2
    while at < len(argv):
        behind = options.take(argv, at)
        if behind == at:
            return SYNTAX
        at = behind
    trimming = options.trimming(db.keyspace.thresholds.stream_node_max_entries)
    if trimming is None:
        return Error("ERR syntax error, XTRIM must be called with a trimming strategy")
    stream = db.fetch_as(argv[1], Stream)
    if stream is None:
        return 0
    deleted = stream.trim(*trimming)
    if deleted:
        db.touch(argv[1])
    return deleted


@command("xdel", -3, "write fast", keys="RW delete")
def xdel(db: Database, argv: list[bytes]) -> Reply:
    stream = db.fetch_as(argv[1], Stream)
    if stream is None:
        return 0
    deleted = stream.delete(list(map(parse_id, argv[2:])))
    if deleted:
        db.touch(argv[1])
    return deleted


@command("xsetid", -3, "write denyoom fast", keys="RW update")
def xsetid(db: Database, argv: list[bytes]) -> Reply:
    last_id = parse_id(argv[2])
    entries_added: int | None = None
    max_deleted_id = 0
    for word, text in option_pairs(argv[3:], b"ENTRIESADDED", b"MAXDELETEDID"):
        if word == b"ENTRIESADDED":
            entries_added = integer(text)
            if entries_added < 0:
                return Error("ERR entries_added must be positive")
        else:
            max_deleted_id = parse_id(text)
            if last_id < max_deleted_id:
                return Error("ERR The ID specified in XSETID is smaller than the provided max_deleted_entry_id")
    stream = db.fetch_as(argv[1], Stream)
    if stream is None:
        return NO_SUCH_KEY
    if last_id < stream.max_deleted_id:
        return Error("ERR The ID specified in XSETID is smaller than current max_deleted_entry_id")
    if stream.length and last_id < stream.newest_id:
        return Error("ERR The ID specified in XSETID is smaller than the target stream top item")
    if stream.length and entries_added is not None and stream.length > entries_added:
        return Error("ERR The entries_added specified in XSETID is smaller than the target stream length")
    stream.last_id = last_id
    if entries_added is not None:
        stream.entries_added = entries_added
    if max_deleted_id:
        stream.max_deleted_id = max_deleted_id
    db.tell(argv[1], b"xsetid")  # as in Redis, the key does not count as changed
    return OK


# Read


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
    db.keyspace.spend_on_reply(min(len(reply), LISTED_MAX))  # that many entries have been read
    return reply


class ReadOptions(NamedTuple):
    """The options of XREAD and XREADGROUP.

    count_max: at most this many entries of each stream; None: all.
    timeout_ms: how long to wait; 0: for ever; None: not at all.
    group, consumer, no_ack: only for XREADGROUP.
    names, ids: the streams, and the text after each that tells where to begin.
    """

    count_max: int | None
    timeout_ms: int | None
    group: bytes | None
    consumer: bytes
    no_ack: bool
    names: list[bytes]
    ids: list[bytes]


def read_options(argv: list[bytes], *, in_script: bool = False) -> ReadOptions:
    """Read the options of XREAD and XREADGROUP. Raises Refused. Scripts must not use BLOCK."""
    return _read_options(argv, in_script) if in_script else _usual_read_options(argv)


def _read_options(argv: list[bytes], in_script: bool = False) -> ReadOptions:
    name = argv[0].lower().decode()
    only_group = "ERR The {} option is only supported by XREADGROUP. You called XREAD instead."
    count = timeout_ms = group = None
    consumer, no_ack, at = b"", False, 1
    while at < len(argv):
        word, more = argv[at].upper(), len(argv) - 1 - at
        if word == b"STREAMS" and more:
            break
        if word == b"BLOCK" and more:
            if in_script:
                text = f"ERR {printable(argv[0])} command is not allowed with BLOCK option from scripts"
                raise Refused(Error(text))
            timeout_ms = integer(argv[at + 1], Error("ERR timeout is not an integer or out of range"))
            if timeout_ms < 0:
                raise Refused(Error("ERR timeout is negative"))
            at += 2
        elif word == b"COUNT" and more:
            count = integer(argv[at + 1])
            count = count if count > 0 else None
            at += 2
        elif word == b"GROUP" and more >= 2:
            if name == "xread":
                raise Refused(Error(only_group.format("GROUP")))
            group, consumer = argv[at + 1 : at + 3]
            at += 3
        elif word == b"NOACK":
            if name == "xread":
                raise Refused(Error(only_group.format("NOACK")))
            no_ack = True
            at += 1
        else:
            raise Refused(SYNTAX)
    words = argv[at + 1 :]
    if len(words) % 2:
        # XREADGROUP is a write: members of all versions must give it the same reply.
        what = "XREAD list of streams: for each stream key an ID or '$'"
        if name == "xreadgroup":
            what = "'xreadgroup' list of streams: for each stream key an ID or '>'"
        raise Refused(Error(f"ERR Unbalanced {what} must be specified."))
    if not words:
        raise Refused(SYNTAX)
    if name == "xreadgroup" and group is None:
        raise Refused(Error("ERR Missing GROUP option for XREADGROUP"))
    half = len(words) // 2
    return ReadOptions(count, timeout_ms, group, consumer, no_ack, words[:half], words[half:])


_usual_read_options: Final = remembering(_read_options)
"""Consumers send the same command again and again. While one waits, its options are read several times."""


@command(
    "xread",
    -4,
    "readonly blocking",
    keys="RO access half after STREAMS from 1",
    cost=costs.stream_read,
    wait_ms=lambda argv: read_options(argv).timeout_ms,
)
def xread(db: Database, argv: list[bytes], *, in_script: bool = False) -> Reply:
    """XREAD. This never waits: with BLOCK, the connection repeats the read (`clients/parts/waiting/`)."""
    options = read_options(argv, in_script=in_script)
    found: list[tuple[bytes, Reply]] = []
    ids: list[int] = []
    for name, text in zip(options.names, options.ids, strict=True):
        stream = db.peek_as(name, Stream)
        if text == b"$":
            ids.append(0 if stream is None else stream.last_id)
        elif text == b">":
            return Error(
                "ERR The > ID can be specified only when calling XREADGROUP using the GROUP <group> <consumer> option."
            )
        else:
            ids.append(parse_id(text))
    for name, after in zip(options.names, ids, strict=True):
        stream = db.peek_as(name, Stream)
        if stream is not None and stream.length and stream.newest_id > after:
            found.append((name, range_reply(stream, after + 1, ID_MAX, options.count_max)))
    return KeyedReplies(found) if found else NULL_ARRAY


def later_reads(db: Database, argv: list[bytes]) -> dict[bytes, list[bytes]]:
    """Return how to go on with an XREAD that has found nothing: key -> the XREAD for when this key has changed. It only
    returns entries that are new from now on, so the last ID of the stream takes the place of ``$``."""
    options = read_options(argv)
    count = [b"COUNT", b"%d" % options.count_max] if options.count_max else []
    reads: dict[bytes, list[bytes]] = {}
    for name, text in zip(options.names, options.ids, strict=True):
        stream = db.peek(name)
        last_id = stream_id_text(stream.last_id if isinstance(stream, Stream) else 0)
        reads.setdefault(name, [b"XREAD", *count, b"STREAMS", name, last_id if text == b"$" else text])
    return reads

"""Commands on the consumer groups of streams: XGROUP, XACK, XNACK, XPENDING, XCLAIM, XAUTOCLAIM, and XINFO.

As in Redis, these commands do not count as changes of the key for WATCH, except for XGROUP CREATE with MKSTREAM.
"""

from collections.abc import Callable, Iterable
from itertools import islice, repeat
from operator import itemgetter
from typing import Final

from raftkv.commands.command import Kind
from raftkv.commands.numbers import INT64_MAX
from raftkv.commands.refusals import COUNT_TOO_SMALL, NO_SUCH_KEY, SYNTAX, Refused, wrong_words
from raftkv.commands.replies import (
    NULL_ARRAY,
    OK,
    Error,
    LazyItems,
    Reply,
    printable,
    stream_id_text,
)
from raftkv.commands.specs import Specs
from raftkv.redis.engine.database import Database
from raftkv.redis.engine.values import LISTED_MAX
from raftkv.redis.engine.versions import (
    CLAIM_WITHOUT_MINIMUM_SINCE,
    OPTIONS_0_3_SINCE,
    REDIS_7_4_SINCE,
    REDIS_8_12_REPLIES_SINCE,
    REDIS_8_REPLIES_SINCE,
    SECOND_RELEASE,
)
from raftkv.redis.handlers import costs
from raftkv.redis.handlers.arguments import integer
from raftkv.redis.types.stream.groups import Consumer, ConsumerGroup, Pending, PendingTable
from raftkv.redis.types.stream.ids import counted_ids, parse_id, parse_interval
from raftkv.redis.types.stream.node import ID_MAX, as_int64
from raftkv.redis.types.stream.producers import Producers
from raftkv.redis.types.stream.reading import range_reply
from raftkv.redis.types.stream.value import Stream

command: Final = Specs("stream", acl="stream", version=SECOND_RELEASE)

_KEY_MISSING: Final = Error(
    "ERR The XGROUP subcommand requires the key to exist. Note that for CREATE you may want to use the MKSTREAM option"
    " to create an empty stream automatically."
)
_BAD_COUNT: Final = Error("ERR numids must be a positive integer")
_TOO_FEW_IDS: Final = Error("ERR number of IDs doesn't match numids")
_ATTEMPTS_FOR_EACH: Final = 10
"""XAUTOCLAIM looks at this many pending entries for each one that it may return."""

_AUTOCLAIM_COUNT_MAX: Final = INT64_MAX // 16
DELIVERED_MAX: Final = 100_000
"""How many entries of a stream one XREADGROUP delivers at most, and one XAUTOCLAIM looks at: a third of a second of
work on each member. To deliver a million entries would take as long as an election."""


_first: Final = itemgetter(0)


def found_group(
    db: Database, name: bytes, group_name: bytes, suffix: str = "", *, only_reads: bool = False
) -> tuple[Stream, ConsumerGroup]:
    """Return a group and its stream. Raises Refused if it does not exist. With `only_reads`, the group must not be
    changed."""
    stream = db.peek_as(name, Stream)
    group = None if stream is None else stream.groups.get(group_name) if only_reads else stream.own_group(group_name)
    if stream is None or group is None:
        text = f"NOGROUP No such key '{printable(name)}' or consumer group '{printable(group_name)}'{suffix}"
        raise Refused(Error(text))
    return stream, group


def note_consumer(db: Database, key: bytes, group: ConsumerGroup, name: bytes, *, is_active: bool) -> None:
    """Note that a consumer asks for entries of the stream `key`. It is made if it is new. `is_active`: whether it gets
    a new or claimed entry to acknowledge."""
    now_ms = db.keyspace.log_time_ms
    if name not in group.consumers:
        group.consumers[name] = Consumer(now_ms, None)
        db.tell(key, b"xgroup-createconsumer")
    consumer = group.own_consumer(name)
    consumer.seen_ms = now_ms
    if is_active or db.keyspace.is_before(REDIS_7_4_SINCE):
        consumer.active_ms = now_ms


def note_attempt(db: Database, key: bytes, group: ConsumerGroup, name: bytes) -> None:
    """Note a consumer that may get nothing. Older versions note it only when it gets something."""
    if not db.keyspace.is_before(REDIS_7_4_SINCE):
        note_consumer(db, key, group, name, is_active=False)


def once_more(db: Database, deliveries: int) -> int:
    """Return the number of deliveries after another one. It stays at the highest number, which XNACK FATAL sets."""
    return deliveries if deliveries == INT64_MAX and not db.keyspace.is_before(OPTIONS_0_3_SINCE) else deliveries + 1


def is_idle(db: Database, pending: Pending, idle_ms_min: int) -> bool:
    """Return whether an entry may be claimed. Without a minimum it always may, even if its delivery lies in the future
    because it was restored from a server whose clock is ahead."""
    if idle_ms_min <= 0 and not db.keyspace.is_before(CLAIM_WITHOUT_MINIMUM_SINCE):
        return True
    return db.keyspace.log_time_ms - pending.delivered_ms >= idle_ms_min


# XGROUP


def _stream_of_group(db: Database, argv: list[bytes]) -> Stream:
    stream = db.fetch_as(argv[2], Stream)
    if stream is None:
        raise Refused(_KEY_MISSING)
    return stream


def _group_of(stream: Stream, argv: list[bytes], *, only_reads: bool = False) -> ConsumerGroup:
    group = stream.groups.get(argv[3]) if only_reads else stream.own_group(argv[3])
    if group is None:
        text = f"NOGROUP No such consumer group '{printable(argv[3])}' for key name '{printable(argv[2])}'"
        raise Refused(Error(text))
    return group


def _check_length(argv: list[bytes], longest: int) -> None:
    """Refuse options that are given twice. Redis looks at the key before."""
    if len(argv) > longest:
        raise Refused(wrong_words("XGROUP", argv[1]))


def _group_options(argv: list[bytes], *, takes_mkstream: bool) -> tuple[bool, int | None]:
    """Return whether MKSTREAM is there, and the number after ENTRIESREAD."""
    makes_stream, entries_read, at = False, -1, 5
    while at < len(argv):
        arg = argv[at].upper()
        if arg == b"MKSTREAM" and takes_mkstream:
            makes_stream = True
            at += 1
        elif arg == b"ENTRIESREAD" and at + 1 < len(argv):
            entries_read = integer(argv[at + 1])
            if entries_read < -1:
                raise Refused(Error("ERR value for ENTRIESREAD must be positive or -1"))
            at += 2
        else:
            raise Refused(wrong_words("XGROUP", argv[1]))
    return makes_stream, None if entries_read == -1 else entries_read


def _at_most_added(db: Database, stream: Stream, entries_read: int | None) -> int | None:
    if entries_read is None or db.keyspace.is_before(REDIS_8_REPLIES_SINCE):
        return entries_read
    return min(entries_read, stream.entries_added)


@command("xgroup|create", -5, "write denyoom", keys="RW insert at 2")
def create_group(db: Database, argv: list[bytes]) -> Reply:
    makes_stream, entries_read = _group_options(argv, takes_mkstream=True)
    stream = db.fetch_as(argv[2], Stream)
    if stream is None and not makes_stream:
        return _KEY_MISSING
    _check_length(argv, 8)
    stream = stream or Stream()
    last_id = stream.last_id if argv[4] == b"$" else parse_id(argv[4])
    if argv[3] in stream.groups:
        return Error("BUSYGROUP Consumer Group name already exists")
    stream.groups[argv[3]] = ConsumerGroup(last_id, _at_most_added(db, stream, entries_read))
    db.tell(argv[2], b"xgroup-create")
    if argv[2] not in db.values:
        db.put(argv[2], stream)
    return OK


@command("xgroup|setid", -5, "write", keys="RW update at 2")
def set_group_id(db: Database, argv: list[bytes]) -> Reply:
    _, entries_read = _group_options(argv, takes_mkstream=False)
    stream = _stream_of_group(db, argv)
    group = _group_of(stream, argv)
    _check_length(argv, 7)
    group.last_id = stream.last_id if argv[4] == b"$" else parse_id(argv[4], takes_ends=True)
    group.entries_read = _at_most_added(db, stream, entries_read)
    db.tell(argv[2], b"xgroup-setid")
    db.serve_waiting(argv[2])  # older entries may be new for the group again
    return OK


@command("xgroup|destroy", 4, "write", keys="RW delete at 2")
def destroy_group(db: Database, argv: list[bytes]) -> Reply:
    stream = _stream_of_group(db, argv)
    if stream.groups.pop(argv[3], None) is None:
        return 0
    db.tell(argv[2], b"xgroup-destroy")
    db.serve_waiting(argv[2])
    return 1


@command("xgroup|createconsumer", 5, "write denyoom", keys="RW insert at 2")
def create_consumer(db: Database, argv: list[bytes]) -> Reply:
    group = _group_of(_stream_of_group(db, argv), argv)
    if argv[4] in group.consumers:
        return 0
    note_consumer(db, argv[2], group, argv[4], is_active=False)
    return 1


@command("xgroup|delconsumer", 5, "write", keys="RW delete at 2")
def delete_consumer(db: Database, argv: list[bytes]) -> Reply:
    group = _group_of(_stream_of_group(db, argv), argv)
    if argv[4] not in group.consumers:
        return 0
    db.tell(argv[2], b"xgroup-delconsumer")
    return group.remove_consumer(argv[4])


# Pending entries


@command("xack", -4, "write fast", keys="RW update")
def xack(db: Database, argv: list[bytes]) -> Reply:
    stream = db.fetch_as(argv[1], Stream)
    group = None if stream is None else stream.own_group(argv[2])
    if group is None:
        return 0
    return sum(list(map(group.acknowledge, list(map(parse_id, argv[3:])))))


@command("xnack", -7, "write fast", keys="RW update", cost=costs.stream_claim, version=11, in_redis=False)
def xnack(db: Database, argv: list[bytes]) -> Reply:
    db.fetch_as(argv[1], Stream)
    stream, group = found_group(db, argv[1], argv[2])
    mode = argv[3].upper()
    if mode not in (b"SILENT", b"FAIL", b"FATAL"):
        return Error("ERR mode must be SILENT, FAIL, or FATAL")
    texts, deliveries, force, at = [], INT64_MAX if mode == b"FATAL" else None, False, 4
    while at < len(argv):
        arg, more = argv[at].upper(), len(argv) - 1 - at
        if arg == b"IDS" and more:
            texts = counted_ids(argv, at, _BAD_COUNT, _TOO_FEW_IDS)
            at += 1 + len(texts)
        elif arg == b"RETRYCOUNT" and more:
            at += 1
            deliveries = integer(argv[at])
            if deliveries < 0:
                return Error("ERR Invalid RETRYCOUNT value, must be >= 0")
        elif arg == b"FORCE":
            force = True
        else:
            return Error(f"ERR Unrecognized XNACK option '{printable(argv[at])}'")
        at += 1
    if not texts:
        return Error("ERR syntax error, expected IDS keyword")
    _check_count(len(texts))
    ids, given_back = list(map(parse_id, texts)), 0
    for entry_id, fields in zip(ids, stream.find_all(ids) if force else repeat(None), strict=False):
        pending = group.pending.get(entry_id)
        if pending is not None or fields is not None:
            counted = 0 if pending is None else max(0, pending.deliveries - (mode == b"SILENT"))
            group.give_back(entry_id, counted if deliveries is None else deliveries)
            given_back += 1
    db.serve_waiting(argv[1])
    return given_back


def _check_count(ids: int) -> None:
    """Check that XCLAIM or XNACK does not have too many IDs. Raises Refused."""
    if ids > costs.CLAIMED_IDS_MAX:
        raise Refused(
            f"at most {costs.CLAIMED_IDS_MAX} IDs are possible at a time; the command was not carried out",
            is_limit=True,
        )


@command("xpending", -3, "readonly", keys="RO access", cost=costs.stream_pending)
def xpending(db: Database, argv: list[bytes]) -> Reply:
    args, idle_ms_min = argv[3:], 0
    if not args:
        _, group = found_group(db, argv[1], argv[2], only_reads=True)
        costs.add_work(db, len(group.consumers))
        return _summary(group)
    if not 3 <= len(args) <= 6:
        return SYNTAX
    if args[0].upper() == b"IDLE":
        idle_ms_min = integer(args[1])
        args = args[2:]
    if len(args) < 3:
        return SYNTAX
    count = max(0, integer(args[2]))
    low, high = parse_interval(args[0], args[1])
    _, group = found_group(db, argv[1], argv[2], only_reads=True)
    table = group.pending
    if len(args) > 3:
        consumer = group.consumers.get(args[3])
        if consumer is None:
            return []
        table = consumer.pending
    now_ms, found = db.keyspace.clock_ms, list[Reply]()
    looked_at = 0
    for entry_id, pending in table.items(low):
        if len(found) >= count or entry_id > high:
            break
        looked_at += 1
        idle_ms = now_ms - pending.delivered_ms
        if idle_ms >= idle_ms_min or not idle_ms_min:
            shown_ms = -1 if pending.consumer is None else max(0, idle_ms)
            found.append([stream_id_text(entry_id), pending.consumer or b"", shown_ms, pending.deliveries])
    costs.add_work(db, looked_at)
    return found


def _summary(group: ConsumerGroup) -> Reply:
    """Return what XPENDING replies without a range."""
    if not group.pending:
        return [0, None, None, NULL_ARRAY]
    counts = [(name, len(group.consumers[name].pending)) for name in sorted(group.consumers)]
    consumers: list[Reply] = [[name, b"%d" % count] for name, count in counts if count]
    return [
        len(group.pending),
        stream_id_text(group.pending.first_id),
        stream_id_text(group.pending.last_id),
        consumers,
    ]


@command("xclaim", -6, "write fast", keys="RW update", cost=costs.stream_claim)
def xclaim(db: Database, argv: list[bytes]) -> Reply:
    name, group_name, consumer_name = argv[1:4]
    db.fetch_as(name, Stream)
    stream, group = found_group(db, name, group_name)
    idle_ms_min = integer(argv[4], Error("ERR Invalid min-idle-time argument for XCLAIM"))
    ids: list[int] = []
    for text in argv[5 : 6 + costs.CLAIMED_IDS_MAX]:
        try:
            ids.append(parse_id(text))
        except Refused:
            break  # the options begin here
    _check_count(len(ids))
    now_ms = db.keyspace.log_time_ms
    delivered_ms, deliveries, force, just_ids, last_id = now_ms, -1, False, False, 0
    at = 5 + len(ids)
    while at < len(argv):
        arg, more = argv[at].upper(), len(argv) - 1 - at
        if arg == b"FORCE":
            force = True
        elif arg == b"JUSTID":
            just_ids = True
        elif arg in (b"IDLE", b"TIME", b"RETRYCOUNT") and more:
            at += 1
            number = integer(argv[at], Error(f"ERR Invalid {arg.decode()} option argument for XCLAIM"))
            if arg == b"RETRYCOUNT":
                deliveries = number
            else:
                delivered_ms = now_ms - number if arg == b"IDLE" else number - db.keyspace.date_ahead_ms
        elif arg == b"LASTID" and more:
            at += 1
            last_id = parse_id(argv[at])
        else:
            return Error(f"ERR Unrecognized XCLAIM option '{printable(argv[at])}'")
        at += 1
    group.last_id = max(group.last_id, last_id)
    if delivered_ms > now_ms or delivered_ms + db.keyspace.date_ahead_ms < 0:
        delivered_ms = now_ms
    note_attempt(db, name, group, consumer_name)
    claimed: list[Reply] = []
    for entry_id, fields in zip(ids, stream.find_all(ids), strict=True):
        pending = group.pending.get(entry_id)
        if fields is None:
            group.acknowledge(entry_id)
        elif pending is None and not force:
            continue
        elif pending is None or is_idle(db, pending, idle_ms_min):
            before = pending.deliveries if pending else 1
            counted = deliveries if deliveries >= 0 else before if just_ids else once_more(db, before)
            note_consumer(db, name, group, consumer_name, is_active=True)
            group.deliver(entry_id, consumer_name, delivered_ms, counted)
            claimed.append(stream_id_text(entry_id) if just_ids else (entry_id, fields))
    return claimed


@command("xautoclaim", -6, "write fast", keys="RW delete", cost=costs.stream_autoclaim)
def xautoclaim(db: Database, argv: list[bytes]) -> Reply:
    name, group_name, consumer_name = argv[1:4]
    idle_ms_min = integer(argv[4], Error("ERR Invalid min-idle-time argument for XAUTOCLAIM"))
    start, _ = parse_interval(argv[5], b"+")
    count, just_ids, at = 100, False, 6
    while at < len(argv):
        arg = argv[at].upper()
        if arg == b"COUNT" and at + 1 < len(argv):
            at += 1
            count = integer(argv[at], COUNT_TOO_SMALL)
            if not 1 <= count <= _AUTOCLAIM_COUNT_MAX:
                return COUNT_TOO_SMALL
        elif arg == b"JUSTID":
            just_ids = True
        else:
            return SYNTAX
        at += 1
    db.fetch_as(name, Stream)
    stream, group = found_group(db, name, group_name)
    note_attempt(db, name, group, consumer_name)
    now_ms = db.keyspace.log_time_ms
    claimed: list[Reply] = []
    deleted: list[Reply] = []
    attempts = min(count * _ATTEMPTS_FOR_EACH, DELIVERED_MAX)
    looked_at = list(islice(group.pending.items(start), attempts + 1))
    next_id = looked_at.pop()[0] if len(looked_at) > attempts else 0
    costs.add_work(db, costs.ENTRY_COST * len(looked_at))
    found = stream.find_each(map(_first, looked_at))
    for number, ((entry_id, pending), fields) in enumerate(zip(looked_at, found, strict=True), 1):
        if fields is None:
            group.acknowledge(entry_id)
            deleted.append(stream_id_text(entry_id))
        elif is_idle(db, pending, idle_ms_min):
            note_consumer(db, name, group, consumer_name, is_active=True)
            counted = pending.deliveries if just_ids else once_more(db, pending.deliveries)
            group.deliver(entry_id, consumer_name, now_ms, counted)
            claimed.append(stream_id_text(entry_id) if just_ids else (entry_id, fields))
        else:
            continue
        if len(claimed) + len(deleted) == count:
            if number < len(looked_at):
                next_id = looked_at[number][0]
            break
    return [stream_id_text(next_id), claimed, deleted]


# XINFO


@command("xinfo|stream", -3, "readonly", keys="RO access at 2")
def info_stream(db: Database, argv: list[bytes]) -> Reply:
    stream, shown, ahead_ms = _stream_to_show(db, argv), costs.SHOWN_DEFAULT, db.keyspace.date_ahead_ms
    if len(argv) > 3:
        args = [arg.upper() for arg in argv[3:5]]
        if args[0] != b"FULL" or len(argv) == 5 or len(argv) > 6 or (len(argv) == 6 and args[1] != b"COUNT"):
            return wrong_words("XINFO", argv[1])
        if len(argv) == 6:
            shown = integer(argv[5])
            shown = costs.SHOWN_DEFAULT if shown < 0 else shown
    told: dict[bytes, Reply] = {
        b"length": stream.length,
        b"radix-tree-keys": stream.node_count,
        b"radix-tree-nodes": stream.node_count + 1,
        b"last-generated-id": stream_id_text(stream.last_id),
        b"max-deleted-entry-id": stream_id_text(stream.max_deleted_id),
        b"entries-added": _shown_counter(stream.entries_added, db.keyspace.version),
        b"recorded-first-entry-id": stream_id_text(stream.first_id),
    }
    producers = stream.producers
    if producers is None and not db.keyspace.is_before(REDIS_8_12_REPLIES_SINCE):
        producers = Producers()
    if producers is not None:
        tracked = [len(messages) for _, messages in producers.each(db.keyspace.log_time_ms)]
        told |= {
            b"idmp-duration": producers.duration_s,
            b"idmp-maxsize": producers.size_max,
            b"pids-tracked": len(tracked),
            b"iids-tracked": sum(tracked),
            b"iids-added": producers.added,
            b"iids-duplicates": producers.duplicates,
        }
    if len(argv) == 3:
        told[b"groups"] = len(stream.groups)
        told[b"first-entry"] = next(stream.entries(0, ID_MAX, 1), None)
        told[b"last-entry"] = next(stream.entries(0, ID_MAX, 1, backwards=True), None)
    else:
        told[b"entries"] = range_reply(stream, 0, ID_MAX, shown or None)
        version = db.keyspace.version
        told[b"groups"] = _listed(
            len(stream.groups),
            stream,
            lambda stream: (
                _full_group(stream, name, shown or None, ahead_ms, version) for name in sorted(stream.groups)
            ),
        )
    return told


def _stream_to_show(db: Database, argv: list[bytes]) -> Stream:
    stream = db.peek_as(argv[2], Stream)
    if stream is None:
        raise Refused(NO_SUCH_KEY)
    return stream


def _listed[T: (Stream, ConsumerGroup)](count: int, source: T, items_of: Callable[[T], Iterable[Reply]]) -> Reply:
    """Return `count` items of a stream or a group. A long reply is made while it is being sent, from a copy."""
    if count <= LISTED_MAX:
        return [*items_of(source)]
    frozen = source.copy()
    return LazyItems(count, lambda: items_of(frozen))


def _full_group(stream: Stream, name: bytes, shown: int | None, ahead_ms: int, version: int) -> Reply:
    group = stream.groups[name]

    def pending(table: PendingTable) -> list[tuple[int, Pending]]:
        return list(islice(table.items(), shown))

    def full_consumer(name: bytes, consumer: Consumer) -> Reply:
        own: list[Reply] = [
            [stream_id_text(at), each.delivered_ms + ahead_ms, each.deliveries]
            for at, each in pending(consumer.pending)
        ]
        active_ms = -1 if consumer.active_ms is None else consumer.active_ms + ahead_ms
        return {
            b"name": name,
            b"seen-time": consumer.seen_ms + ahead_ms,
            **({b"active-time": active_ms} if version >= OPTIONS_0_3_SINCE else {}),
            b"pel-count": len(consumer.pending),
            b"pending": own,
        }

    return {
        b"name": name,
        b"last-delivered-id": stream_id_text(group.last_id),
        **_progress(stream, group, version),
        b"pel-count": len(group.pending),
        **({b"nacked-count": group.count_without_consumer()} if version >= REDIS_8_12_REPLIES_SINCE else {}),
        b"pending": [
            [stream_id_text(at), each.consumer or b"", each.date_ms(ahead_ms), each.deliveries]
            for at, each in pending(group.pending)
        ],
        b"consumers": _listed(
            len(group.consumers),
            group,
            lambda group: (full_consumer(*item) for item in sorted(group.consumers.items())),
        ),
    }


def _progress(stream: Stream, group: ConsumerGroup, version: int) -> dict[bytes, Reply]:
    return {
        b"entries-read": _shown_counter(group.entries_read, version),
        b"lag": _shown_counter(_lag(stream, group, version), version),
    }


def _shown_counter(number: int | None, version: int) -> int | None:
    """Return a counter as replies show it. After XSETID, a counter can outgrow the integers of the protocol. It then
    overflows, as in Redis."""
    return number if number is None or version < REDIS_8_REPLIES_SINCE else as_int64(number)


def _lag(stream: Stream, group: ConsumerGroup, version: int) -> int | None:
    """Return how many entries the group has still to read, or None if nobody can tell. In older entries, this also
    counts those that were trimmed unread."""
    if not stream.entries_added:
        return 0
    is_before_all = not stream.length or max(group.last_id, stream.max_deleted_id) < stream.first_id
    if is_before_all and version >= REDIS_8_REPLIES_SINCE:
        return stream.length
    read = group.entries_read
    if read is None or stream.may_lack_entries_after(group.last_id):
        read = stream.entries_up_to(group.last_id)
    return None if read is None else stream.entries_added - read


@command("xinfo|groups", 3, "readonly", keys="RO access at 2")
def info_groups(db: Database, argv: list[bytes]) -> Reply:
    stream, version = _stream_to_show(db, argv), db.keyspace.version
    return _listed(
        len(stream.groups),
        stream,
        lambda stream: (
            {
                b"name": name,
                b"consumers": len(group.consumers),
                b"pending": len(group.pending),
                b"last-delivered-id": stream_id_text(group.last_id),
                **_progress(stream, group, version),
            }
            for name, group in sorted(stream.groups.items())
        ),
    )


@command("xinfo|consumers", 4, "readonly", keys="RO access at 2")
def info_consumers(db: Database, argv: list[bytes]) -> Reply:
    group = _group_of(_stream_to_show(db, argv), argv, only_reads=True)
    now_ms, is_new = db.keyspace.clock_ms, db.keyspace.has_0_3_options

    def since(time_ms: int | None) -> int:
        return -1 if time_ms is None else max(0, now_ms - time_ms)

    return _listed(
        len(group.consumers),
        group,
        lambda group: (
            {
                b"name": name,
                b"pending": len(consumer.pending),
                b"idle": since(consumer.seen_ms),
                **({b"inactive": since(consumer.active_ms)} if is_new else {}),
            }
            for name, consumer in sorted(group.consumers.items())
        ),
    )


# HELP

_XGROUP_HELP: Final = (
    "CREATE <key> <groupname> <id|$> [option]",
    "    Create a new consumer group. Options are:",
    "    * MKSTREAM",
    "      Create the empty stream if it does not exist.",
    "    * ENTRIESREAD entries_read",
    "      Set the group's counter of entries that it has read.",
    "CREATECONSUMER <key> <groupname> <consumer>",
    "    Create a new consumer in the group.",
    "DELCONSUMER <key> <groupname> <consumer>",
    "    Remove the consumer and its pending entries.",
    "DESTROY <key> <groupname>",
    "    Remove the group.",
    "SETID <key> <groupname> <id|$> [ENTRIESREAD entries_read]",
    "    Set the last ID that the group has read, and the counter.",
)
_XINFO_HELP: Final = (
    "CONSUMERS <key> <groupname>",
    "    Show the consumers of the group.",
    "GROUPS <key>",
    "    Show the consumer groups of the stream.",
    "STREAM <key> [FULL [COUNT <count>]]",
    "    Show information about the stream.",
)


command.container("xgroup", help_lines=_XGROUP_HELP, help_acl="stream", kind=Kind.WRITE)
command.container("xinfo", help_lines=_XINFO_HELP, help_acl="stream", cost=costs.stream_info)

"""XREADGROUP: deliver new entries to a consumer, those that it has not acknowledged, or those that others have had for
too long (CLAIM)."""

from itertools import islice, takewhile
from typing import Final

from raftkv.commands.numbers import INT64_MAX
from raftkv.commands.replies import (
    NULL_ARRAY,
    Error,
    KeyedReplies,
    Reply,
    as_replies,
    stream_id_text,
)
from raftkv.commands.specs import Specs
from raftkv.redis.engine.database import Database
from raftkv.redis.engine.versions import REDIS_8_REPLIES_SINCE, SECOND_RELEASE
from raftkv.redis.handlers import costs
from raftkv.redis.types.stream.group_commands import (
    DELIVERED_MAX,
    found_group,
    is_idle,
    note_attempt,
    note_consumer,
    once_more,
)
from raftkv.redis.types.stream.groups import ConsumerGroup
from raftkv.redis.types.stream.ids import parse_id
from raftkv.redis.types.stream.node import ID_MAX, Entry
from raftkv.redis.types.stream.reading import ReadOptions, Room, read_options
from raftkv.redis.types.stream.value import Stream

command: Final = Specs("stream", acl="stream", version=SECOND_RELEASE)

XREADGROUP_ARITY: Final = -7

_MEANINGLESS: Final = (
    "ERR The {0} ID is meaningless in the context of XREADGROUP: you want to read the history of this consumer by"
    " specifying a proper ID, or use the > ID to get new messages. The {0} ID would just return an empty result set."
)


@command(
    "xreadgroup",
    XREADGROUP_ARITY,
    "write blocking",
    keys="RO access half after STREAMS from 4",
    cost=costs.stream_read,
    wait_ms=lambda argv: read_options(argv).timeout_ms,
)
def xreadgroup(db: Database, argv: list[bytes], *, in_script: bool = False) -> Reply:
    """XREADGROUP. This never waits: with BLOCK, `blocking.py` calls `read_as_group` when there are entries."""
    return read_as_group(db, read_options(argv, in_script=in_script, has_0_3_options=db.keyspace.has_0_3_options))


def read_as_group(db: Database, options: ReadOptions) -> Reply:
    assert options.group is not None
    reads: list[tuple[bytes, Stream, ConsumerGroup, int | None]] = []
    for name, text in zip(options.names, options.ids, strict=True):
        db.fetch_as(name, Stream)
        stream, group = found_group(db, name, options.group, " in XREADGROUP with GROUP option")
        if text == b"$" or (text == b"+" and db.keyspace.has_0_3_options):
            return Error(_MEANINGLESS.format(text.decode()))
        start = ID_MAX if text == b">" else parse_id(text)  # as in Redis, both mean the same
        reads.append((name, stream, group, None if start == ID_MAX else start))
    found: list[tuple[bytes, Reply]] = []
    count = min(options.count_max or INT64_MAX, DELIVERED_MAX)
    room = None if options.limits is None else Room(db.keyspace.budget, *options.limits)
    if options.limits is not None:
        count = min(count, options.limits[0])
    claims = options.claim_ms is not None
    for name, stream, group, after in reads:
        if room is not None:
            if room.is_full:
                break
            room.begin(name)
        note_attempt(db, name, group, options.consumer)
        if after is not None:
            claims = False  # as in Redis, CLAIM is also ignored for the streams after this one
            note_consumer(db, name, group, options.consumer, is_active=False)
            entries = _deliver_again(db, stream, group, options.consumer, after, count, room)
        elif claims:
            entries = _claim(db, name, stream, group, options, count, room)
            new = _deliver(db, name, stream, group, options, count - len(entries), room)
            entries += [[stream_id_text(entry_id), as_replies(fields), 0, 0] for entry_id, fields in new]
        else:
            entries = as_replies(_deliver(db, name, stream, group, options, count, room))
        # An empty history tells the consumer that nothing is pending. So leave the stream out if the reply is full.
        if entries or (after is not None and not (room is not None and room.is_full)):
            found.append((name, entries))
            if room is not None:
                room.end(len(entries))
    return KeyedReplies(found) if found else NULL_ARRAY


def _deliver(
    db: Database, key: bytes, stream: Stream, group: ConsumerGroup, options: ReadOptions, count: int, room: Room | None
) -> list[Entry]:
    """Deliver entries that the group has not seen yet."""
    if not stream.has_news_for(group):
        return []
    news = stream.entries(group.last_id + 1, ID_MAX, count)
    entries = list(news if room is None else room.take(news))
    if not entries:
        return []
    note_consumer(db, key, group, options.consumer, is_active=not options.no_ack)
    ids = [entry[0] for entry in entries]
    costs.add_work(db, costs.ENTRY_COST * len(ids))
    if not db.keyspace.is_before(REDIS_8_REPLIES_SINCE):
        _count_read(stream, group, ids)
    elif group.entries_read is not None and not stream.may_lack_entries_after(ids[0]):
        group.entries_read += len(ids)
    else:
        for entry_id in ids:
            if group.entries_read is None and stream.first_id < entry_id != stream.last_id:
                continue  # `entries_up_to` only knows the number for the first and the last entry of a stream
            if group.entries_read is not None and not stream.may_lack_entries_after(entry_id):
                group.entries_read += 1
            elif stream.entries_added:
                group.entries_read = stream.entries_up_to(entry_id)
    group.last_id = ids[-1]
    if not options.no_ack:
        group.deliver_new(ids, options.consumer, db.keyspace.log_time_ms)
    return entries


def _count_read(stream: Stream, group: ConsumerGroup, ids: list[int]) -> None:
    """Count the new entries of a group. It has also passed those that were trimmed or deleted before them."""
    before = group.last_id
    for at, entry_id in enumerate(ids):
        if group.entries_read is not None and before >= stream.first_id and not stream.may_lack_entries_after(before):
            group.entries_read += len(ids) - at
            return
        if stream.entries_added:
            group.entries_read = stream.entries_up_to(entry_id)
        before = entry_id


def _deliver_again(
    db: Database, stream: Stream, group: ConsumerGroup, consumer: bytes, after: int, count: int, room: Room | None
) -> list[Reply]:
    """Deliver entries again that this consumer has not acknowledged. An entry that was deleted has no fields."""
    now_ms, entries = db.keyspace.log_time_ms, list[Reply]()
    delivered = list(islice(group.consumers[consumer].pending.items(after + 1), count))
    ids = [entry_id for entry_id, _ in delivered]
    costs.add_work(db, costs.ENTRY_COST * len(ids))
    found = zip(ids, stream.find_each(ids), strict=True)
    for (entry_id, fields), (_, pending) in zip(found if room is None else room.take(found), delivered, strict=False):
        if fields is not None:
            group.deliver(entry_id, consumer, now_ms, once_more(db, pending.deliveries))
        entries.append([stream_id_text(entry_id), NULL_ARRAY if fields is None else as_replies(fields)])
    return entries


# CLAIM


def _claim(
    db: Database, key: bytes, stream: Stream, group: ConsumerGroup, options: ReadOptions, count: int, room: Room | None
) -> list[Reply]:
    """Take over the entries that have been pending longest, if that is long enough."""
    assert options.claim_ms is not None
    now_ms, claim_ms = db.keyspace.log_time_ms, options.claim_ms
    old = (at for at, _ in takewhile(lambda item: is_idle(db, item[1], claim_ms), group.pending.oldest()))
    entries: list[Entry] = []
    deleted: list[int] = []
    costs.add_work(db, len(group.pending) // costs.ORDERED_PER_UNIT)
    while len(entries) < count and len(deleted) < DELIVERED_MAX:
        ids = list(islice(old, max(count - len(entries), len(deleted))))  # more and more, while they are deleted ones
        if not ids:
            break
        if len(deleted) >= costs.PASSED_MAX:  # beyond the worst case of the cost function
            db.keyspace.budget.add(costs.finding_cost(stream, len(ids)))
        else:
            costs.add_work(db, costs.finding_cost(stream, len(ids)))
        for entry_id, fields in zip(ids, stream.find_all(ids), strict=True):
            if fields is None:
                deleted.append(entry_id)
            elif len(entries) < count:
                entries.append((entry_id, fields))
    if len(deleted) > costs.PASSED_MAX:
        for entry_id in deleted:
            group.acknowledge(entry_id)
    claimed: list[Reply] = []
    for entry_id, fields in entries if room is None else room.take(entries):
        pending = group.pending.get(entry_id)
        assert pending is not None
        note_consumer(db, key, group, options.consumer, is_active=True)
        group.deliver(entry_id, options.consumer, now_ms, once_more(db, pending.deliveries))
        idle_ms = now_ms + db.keyspace.date_ahead_ms - pending.date_ms(db.keyspace.date_ahead_ms)
        claimed.append([stream_id_text(entry_id), as_replies(fields), idle_ms, pending.deliveries])
    return claimed


def claim_due_ms(stream: Stream, group: ConsumerGroup, claim_ms: int) -> int | None:
    """Return the time from which CLAIM has something to do. None: never, as far as the present entries tell."""
    for passed, (entry_id, pending) in enumerate(group.pending.oldest()):
        if passed == costs.PASSED_MAX or next(stream.find_each([entry_id])) is not None:
            return pending.delivered_ms + claim_ms
    return None

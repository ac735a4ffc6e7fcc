"""The commands with which `raftkv import` creates a large stream."""

from __future__ import annotations

from collections.abc import Iterator

from raftkv.commands.numbers import INT64_MAX
from raftkv.commands.replies import stream_id_text
from raftkv.redis.rdb.importing import Arguments
from raftkv.redis.types.stream.groups import ConsumerGroup
from raftkv.redis.types.stream.value import Stream


def commands_for_stream(name: bytes, stream: Stream) -> Iterator[Arguments]:
    """Yield commands as Redis writes them into its AOF file. Entries that are pending but deleted are lost, and so are
    the messages that the stream remembers of its producers."""
    for _, _, entries in stream.nodes():
        for entry_id, fields in entries:
            yield [b"XADD", name, stream_id_text(entry_id), *fields]
    for group_name, group in stream.groups.items():
        yield from _commands_for_group(name, group_name, group)
    added = min(stream.entries_added, INT64_MAX)  # XSETID takes no more
    counters = [b"ENTRIESADDED", b"%d" % added, b"MAXDELETEDID", stream_id_text(stream.max_deleted_id)]
    yield [b"XSETID", name, stream_id_text(stream.last_id), *counters]
    if (producers := stream.producers) is not None:
        settings = [b"IDMP-DURATION", b"%d" % producers.duration_s, b"IDMP-MAXSIZE", b"%d" % producers.size_max]
        yield [b"XCFGSET", name, *settings]


def _commands_for_group(stream_name: bytes, name: bytes, group: ConsumerGroup) -> Iterator[Arguments]:
    entries_read = -1 if group.entries_read is None else min(group.entries_read, INT64_MAX)
    counter = [b"ENTRIESREAD", b"%d" % entries_read]
    yield [b"XGROUP", b"CREATE", stream_name, name, stream_id_text(group.last_id), b"MKSTREAM", *counter]
    for consumer in group.consumers:
        yield [b"XGROUP", b"CREATECONSUMER", stream_name, name, consumer]
    for entry_id, pending in group.without_consumer():
        options = [b"RETRYCOUNT", b"%d" % pending.deliveries, b"FORCE"]
        yield [b"XNACK", stream_name, name, b"FAIL", b"IDS", b"1", stream_id_text(entry_id), *options]
    for entry_id, pending in group.pending.items():
        if pending.consumer is None:
            continue
        options = [b"TIME", b"%d" % pending.delivered_ms, b"RETRYCOUNT", b"%d" % pending.deliveries]
        yield [
            *(b"XCLAIM", stream_name, name, pending.consumer, b"0", stream_id_text(entry_id)),
            *(*options, b"FORCE", b"JUSTID"),
        ]

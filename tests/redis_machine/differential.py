"""Random command lines for every command, to compare any two servers (or machines) with each other.

Each data type has a file in lines/. Its `LINES` has a strategy for the lines of each command, and its `FILLING` has
lines that create keys of the type. A command without a strategy there gets one from its documented syntax.

A sequence has mostly commands of one type, because otherwise they would seldom meet a key of this type. Some lines of
all other types are among them, because commands must refuse keys of a wrong type. Lines that are wrong on purpose are
rare.

`same_reply` compares two replies. It allows another order where differences.py says so, and remaining times may differ
a little. side_by_side.py sends the sequences to two servers.
"""

from functools import cache
from typing import Any

from hypothesis import strategies as st

from raftkv.commands.command import Kind
from raftkv.commands.replies import Error, SetReply
from raftkv.redis.engine.thresholds import Thresholds
from raftkv.redis.engine.values import Collection
from raftkv.redis.rdb.payload import value_of
from raftkv.redis.rdb.type_numbers import HASH, LIST_QUICKLIST_2, SET, SET_INTSET, STREAMS, ZSET_2, ZSET_LISTPACK
from raftkv.redis.registry import BUILT_IN, SPECS
from raftkv.redis.types.stream.producers import Producers
from raftkv.redis.types.stream.value import Stream
from tests.redis_machine.differences import (
    ENCODINGS_HERE,
    LAST_SECOND,
    REENCODED,
    REENCODING,
    STORED_DISTANCES,
    UNORDERED,
)
from tests.redis_machine.lines import (
    bitmaps,
    blocking,
    dumping,
    generic,
    geo,
    hashes,
    hyperloglog,
    lists,
    objects,
    scripting,
    sets,
    sort,
    streams,
    strings,
    zsets,
)
from tests.redis_machine.newer_servers import with_fields_of, without_activity
from tests.redis_machine.servers import Server
from tests.redis_machine.words import DATABASES, KEYS, Argv, line_of_syntax, value

__all__ = ["DATABASES", "FAMILIES", "KEYS", "LINES", "Argv", "families", "same_reply", "sequences"]

TYPES: tuple[Any, ...] = (
    strings,
    hashes,
    sets,
    lists,
    zsets,
    blocking,
    bitmaps,
    sort,
    hyperloglog,
    dumping,
    geo,
    scripting,
    streams,
)
REMAINING_SLACK_MS = 30_000
NOT_NUMBERS = Error("ERR One or more scores can't be converted into double")

LINES: dict[str, st.SearchStrategy[Argv]] = {
    name: each for module in (*TYPES, generic, objects) for name, each in module.LINES.items()
}
_MODULES = {"string": strings, "hash": hashes, "set": sets, "list": lists, "sorted-set": zsets, "bitmap": bitmaps}
_MODULES |= {"hyperloglog": hyperloglog, "geo": geo, "stream": streams, "scripting": scripting}
for _spec in SPECS:
    if _spec.name not in LINES and _spec.kind is not Kind.DIRTY:
        LINES[_spec.name] = _MODULES.get(_spec.group, generic).LINES[_spec.name] = line_of_syntax(_spec)

_GENERIC = st.one_of(
    [each for name, each in generic.LINES.items() if name not in generic.SELDOM] + [objects.LINES["object"]]
)
_SOON_OVER = {"getex", "hpexpire", "spexpire", "pexpire", "psetex", "set"}
"""With random words, these create keys that expire in some milliseconds: earlier on one server than on the other."""

_WRONG_COUNTS = (
    st.tuples(
        # blocking commands would wait for ever
        st.sampled_from(
            sorted(set(LINES) - {"setrange", "scan", "flushdb", "flushall"} - set(blocking.LINES) - _SOON_OVER)
        ),
        st.lists(value, max_size=5),
    )
    .map(lambda drawn: [drawn[0].encode(), *drawn[1]])
    # raftkv refuses stream IDs with a leading space (differences.py)
    .filter(lambda argv: not (argv[0].startswith(b"x") and b" 1" in argv))
)
_SELECTED = st.sampled_from([0] * 7 + [1])


def sequences_about(module: Any, server: Server | None) -> st.SearchStrategy[list[tuple[int, Argv]]]:
    """Return a strategy for sequences of (database, line), mostly with the commands of one module of lines/."""

    def has(argv: Argv) -> bool:
        return server is None or server.has(argv)

    def one_of(table: dict[str, st.SearchStrategy[Argv]]) -> st.SearchStrategy[Argv]:
        return st.one_of([each for name, each in table.items() if has([name.encode()])])

    # The choice has two steps, because `one_of` would flatten the groups into one list without weights.
    filling, own = st.one_of(module.FILLING), one_of(module.LINES)
    weighted = [filling] * 4 + [own] * 7 + [_GENERIC] * 3 + [one_of(LINES), _WRONG_COUNTS]
    lines = st.sampled_from(weighted).flatmap(lambda group: group)
    drawn = st.lists(st.tuples(_SELECTED, lines), min_size=20, max_size=80)
    return drawn.map(lambda sequence: list(sequence if server is None else server.lines_of(sequence)))


@cache
def families(server: Server | None = None) -> dict[str, st.SearchStrategy[list[tuple[int, Argv]]]]:
    """Return the name of each file in lines/ -> its sequences. With a server, they have only what it has, too."""
    return {module.__name__.rpartition(".")[2]: sequences_about(module, server) for module in TYPES}


FAMILIES = families()

sequences = st.one_of(list(FAMILIES.values()))

_UNSURE = (b"randomkey", b"memory")
_UNSURE_OF_OBJECT = ([b"idletime"], [b"refcount"])
_TIME_SCALE_MS = {b"ttl": 1000, b"pttl": 1, b"expiretime": 1000, b"pexpiretime": 1}


def same_reply(argv: Argv, ours: Any, theirs: Any, sent_names: set[str] | frozenset[str] = frozenset()) -> bool:
    """Return whether two replies to one line are equal, as far as two servers with two clocks can agree. `sent_names`
    has the names of all earlier commands."""
    name = argv[0].lower()
    if name.decode() in UNORDERED:
        return _shown(_sorted(ours)) == _shown(_sorted(theirs))
    if name == b"expiretime" and (ours, theirs) == LAST_SECOND:
        return True
    if name in _TIME_SCALE_MS and type(ours) is type(theirs) is int and min(ours, theirs) >= 0:
        return bool(abs(ours - theirs) * _TIME_SCALE_MS[name] <= REMAINING_SLACK_MS)
    if name[:1] in (b"h", b"s") and name[1:] in _TIME_SCALE_MS and type(ours) is type(theirs) is list:
        return len(ours) == len(theirs) and all(
            same_reply([name[1:]], *pair) for pair in zip(ours, theirs, strict=True)
        )
    if argv[1:2] == [geo.FAR] and isinstance(ours, list) and isinstance(theirs, list):
        return _same_or_near(ours, theirs)
    if name in (b"sort", b"sort_ro") and theirs == NOT_NUMBERS:
        return True  # see lines/sort.py
    if name == b"dump" and isinstance(ours, bytes) and isinstance(theirs, bytes):
        return ours == theirs or _same_value(argv, ours, theirs, sent_names)
    if name == b"object" and isinstance(ours, Error) and ours.text.startswith("ERR idle time not tracked"):
        return isinstance(theirs, int) or ours == theirs
    if name in _UNSURE or (name == b"object" and [arg.lower() for arg in argv[1:2]] in _UNSURE_OF_OBJECT):
        return type(ours) is type(theirs) and (not isinstance(theirs, Error) or ours == theirs)
    if name == b"object" and isinstance(theirs, bytes) and ours in ENCODINGS_HERE.get(theirs, ()):
        return True
    if name == b"object" and (ours, theirs) in REENCODED and sent_names & REENCODING:
        return True
    if name in (b"xinfo", b"xpending"):
        ours = with_fields_of(theirs, ours)
        return _shown(_without_times(without_activity(ours))) == _shown(_without_times(without_activity(theirs)))
    if name == b"xreadgroup" and b"CLAIM" in argv:
        return _shown(_claimed(ours)) == _shown(_claimed(theirs))
    return _shown(ours) == _shown(theirs)


def _claimed(reply: Any) -> Any:
    """Remove the idle times from a reply with CLAIM, and the order that follows from them."""
    if isinstance(reply, dict):
        return {name: _claimed(each) for name, each in reply.items()}
    if not isinstance(reply, list):
        return reply
    if all(isinstance(each, list) and len(each) == 4 for each in reply):
        return sorted([entry_id, fields, deliveries] for entry_id, fields, _, deliveries in reply)
    return [_claimed(each) for each in reply]


_TIMES = (b"idle", b"seen-time", b"radix-tree-nodes")


def _without_times(reply: Any) -> Any:
    """Remove times and idle times from a reply of XINFO or XPENDING, and a detail of Redis's memory."""
    if isinstance(reply, dict):
        return {name: None if name in _TIMES else _without_times(each) for name, each in reply.items()}
    if not isinstance(reply, list):
        return reply
    items = [
        None if before in _TIMES else _without_times(each) for before, each in zip([None, *reply], reply, strict=False)
    ]
    if len(reply) in (3, 4) and all(type(each) is int for each in reply[-2:]) and isinstance(reply[0], bytes):
        items[-2] = None  # a pending entry
    return items


def _shown(reply: Any) -> str:
    """Return a text that differs for 1, True and 1.0, and for maps in another order. `==` finds all of these equal."""
    return repr(reply)


_NOT_ONE_DUMP = ({HASH}, {SET}, {SET_INTSET}, {LIST_QUICKLIST_2})
"""Types of payloads whose bytes depend on the history of the value."""


def _same_value(argv: Argv, ours: bytes, theirs: bytes, sent_names: set[str] | frozenset[str]) -> bool:
    """Return whether two payloads with different bytes have the same value, and may differ."""
    types = {ours[0], theirs[0]}
    if types <= {ZSET_2, ZSET_LISTPACK} and argv[1] == geo.FAR:
        return True  # the comparison of ZRANGE finds a difference that is too large
    if types <= set(STREAMS):
        return bool(_stream_digest(ours) == _stream_digest(theirs))
    may_differ = [*_NOT_ONE_DUMP]
    if "restore" in sent_names:
        may_differ.append({ZSET_LISTPACK})
    if sent_names & REENCODING:
        may_differ.append({ZSET_2, ZSET_LISTPACK})
    return types in may_differ and _digest(ours) == _digest(theirs)


def _digest(payload: bytes) -> list[bytes]:
    value = value_of(BUILT_IN, payload, Thresholds())
    assert isinstance(value, Collection)
    return list(value.digest_parts())


def _stream_digest(payload: bytes) -> Any:
    """Return everything in a stream except its times and the deleted entries that Redis keeps."""
    stream = value_of(BUILT_IN, payload, Thresholds())
    assert isinstance(stream, Stream)
    groups = {
        name: (
            group.last_id,
            group.entries_read,
            [at for at, _ in group.without_consumer()],
            [(at, each.consumer, each.deliveries) for at, each in group.pending.items()],
            {consumer: [at for at, _ in each.pending.items()] for consumer, each in sorted(group.consumers.items())},
        )
        for name, group in sorted(stream.groups.items())
    }
    numbers = (stream.length, stream.first_id, stream.last_id, stream.max_deleted_id, stream.entries_added)
    producers = Producers() if stream.producers is None else stream.producers
    sent = {producer: [entry_id for _, entry_id in messages] for producer, messages in producers.each()}
    numbers += (producers.duration_s, producers.size_max, producers.added, producers.duplicates)
    return numbers, groups, sent, [(first, entries) for first, _, entries in stream.nodes()]


def _same_or_near(ours: Any, theirs: Any) -> bool:
    if isinstance(ours, list) and isinstance(theirs, list):
        return len(ours) == len(theirs) and all(map(_same_or_near, ours, theirs, strict=False))
    return bool(ours == theirs) or abs(float(ours) - float(theirs)) <= STORED_DISTANCES * float(theirs)


def _sorted(reply: Any) -> Any:
    if isinstance(reply, list):
        return sorted(map(_sorted, reply), key=repr)
    if isinstance(reply, dict):
        return dict(sorted(reply.items()))
    return SetReply(_sorted(reply.items)) if isinstance(reply, SetReply) else reply

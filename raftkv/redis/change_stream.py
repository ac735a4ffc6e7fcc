"""Changes of keys as entries of a stream (setting `notify-stream`).

::

    CONFIG SET notify-stream "changes orders:*"
    HSET orders:7 state paid   -->   XADD changes * event hset key orders:7 db 0

The events are those of `notifications.py`. While the setting is on, every member collects them in
`Notifier.unrecorded`, whether anybody listens or not. `record` adds them to the stream after each command, and never
in the middle of one: the command may be using the stream itself. No event is left over between two log entries.

The stream is an ordinary key of database 0, with two exceptions: it is not evicted, and it stays where it is when whole
databases are flushed or swapped. With several groups, each has a stream in a database that it has whole
(`stream_database`). A group without one counts its events as lost.
"""

import re
from collections.abc import Callable
from functools import lru_cache
from typing import Final, NamedTuple

from msgspec.structs import replace

from raftkv.acl.rights import Patterns, Rights
from raftkv.commands.glob import must_search
from raftkv.commands.numbers import parse_integer
from raftkv.commands.replies import OK, Reply
from raftkv.redis.engine.database import Database, Handler, Keyspace
from raftkv.redis.engine.limits import ENTRY_COST_MAX, NEW_BYTES_PER_UNIT
from raftkv.redis.engine.notifier import Notifier, StreamSetting
from raftkv.redis.engine.versions import REDIS_8_REPLIES_SINCE
from raftkv.redis.handlers.keys import place
from raftkv.redis.types.stream.node import ID_MAX, SEQUENCE_BITS
from raftkv.redis.types.stream.value import Stream

TEXT: Final = b"notify_stream"
LENGTH_MAX: Final = b"notify_stream_max_len"
"""The names of the two settings in CONFIGURE."""

TEXT_BYTES_MAX: Final = 1024
PATTERNS_MAX: Final = 32
"""Each change of any key is compared with all patterns."""

WHOLE_DATABASES: Final = frozenset({"flushall", "flushdb", "swapdb"})

_ENTRY_COST: Final = 5
"""How many cost units it takes to name an event, and to add it to the stream."""
_STARS_PER_UNIT: Final = 4

_KEY_COPIES_BYTES_MAX: Final = 10 * 1024 * 1024
"""Each expired field has an entry with a copy of the key. If the copies would be larger, one entry names no field."""

_ALL_DATABASES: Final = -1
_WILDCARD: Final = re.compile(rb"[*?\[\\]")


class Choice(NamedTuple):
    """What the text of the setting says. name: of the stream. units: the cost to compare a short key."""

    name: bytes
    patterns: list[bytes]
    fits: Callable[[bytes], bool]
    units: int


def fault_of(text: bytes) -> str:
    """Return why this is no value of the setting, or "" if it is one."""
    args = text.split()
    if len(args) == 1:
        return "write the name of the stream, and then at least one pattern of keys"
    if len(text) > TEXT_BYTES_MAX or len(args) - 1 > PATTERNS_MAX:
        return f"it may have at most {TEXT_BYTES_MAX} bytes and {PATTERNS_MAX} patterns"
    if any(map(must_search, args[1:])):
        return "a pattern with ?, [ or \\ may have a * only at its end, because it would slow down all writes"
    return ""


@lru_cache(maxsize=4)
def choice_of(text: bytes) -> Choice:
    """Read a correct value of the setting that is not empty."""
    name, *patterns = text.split()
    matcher = Patterns(patterns)
    fits = (lambda _key: True) if matcher.fit_all else matcher.fit
    return Choice(name, patterns, fits, 1 + (len(patterns) + text.count(b"*")) // _STARS_PER_UNIT)


def is_allowed(text: bytes, rights: Rights) -> bool:
    """Whether a user could do by hand what this value of the setting does: see the keys, and add to the stream."""
    name, patterns, _, _ = choice_of(text)
    may_see = all(rights.may_hear_of_keys(_WILDCARD.split(each)[0]) for each in patterns)
    return may_see and rights.denial([b"XADD", name, b"*", b"event", b"set"]) is None


def stream_keys(keyspace: Keyspace) -> set[tuple[int, bytes]]:
    """Return (number of the database, key) of the stream, or nothing while there is none."""
    text, home = keyspace.stream_setting.text, _home(keyspace)
    return {(home, choice_of(text).name)} if text and home is not None else set()


def _home(keyspace: Keyspace) -> int | None:
    """Return the database of the stream. None: this group has no whole database for it."""
    number = keyspace.stream_database
    return None if number in keyspace.elsewhere or number in keyspace.sharded else number


# CONFIGURE


def take_setting(setting: StreamSetting, args: list[bytes]) -> StreamSetting | None:
    """Return the setting with the changes of a CONFIGURE command, or None if they make no sense. `args`: names and
    values in turn. This removes those that it has used."""
    for at in reversed(range(0, len(args) - 1, 2)):
        name, value = args[at : at + 2]
        if name == TEXT and not fault_of(value):
            setting = replace(setting, text=b" ".join(value.split()))
        elif name == LENGTH_MAX and (length := parse_integer(value)) is not None and length >= 0:
            setting = replace(setting, length_max=length)
        elif name in (TEXT, LENGTH_MAX):
            return None
        else:
            continue
        del args[at : at + 2]
    return setting


def use_setting(keyspace: Keyspace, setting: StreamSetting) -> None:
    """Follow this setting from the next command on."""
    before = keyspace.stream_setting
    if setting == before:
        return
    record(keyspace)
    keyspace.stream_setting = replace(setting, lost=keyspace.stream_setting.lost)
    keyspace.on_stream_setting()
    if setting.text and not before.text:
        # The entry has begun with handlers that collect no events. So its other commands must be deferred.
        keyspace.budget.add(ENTRY_COST_MAX + 1)


# Entries


def count(keyspace: Keyspace, units: int) -> None:
    """Count work for the stream. It can end a script, and defer later commands. It must not count for a transaction,
    whose last commands would then be refused after the first ones were executed. Nor may it end a script in a commit
    whose dry run has not counted it."""
    counts_for_script = keyspace.is_scripting and not keyspace.is_stream_new
    (keyspace.budget if counts_for_script else keyspace.entry_budget).add(units)


def concerns_stream(keyspace: Keyspace, notifier: Notifier) -> bool:
    """Whether the present command may have an event for the stream. This is quicker than to name its events, and counts
    as its work."""
    _, patterns, fits, key_cost = choice_of(keyspace.stream_setting.text)
    found, key_bytes = bool(notifier.told), 0
    for _, key in notifier.touched:
        key_bytes += len(key)
        found = found or fits(key)
    count(keyspace, key_cost * len(notifier.touched) + key_bytes * len(patterns) // NEW_BYTES_PER_UNIT)
    return found


def record(keyspace: Keyspace) -> int:
    """Add the events so far to the stream, as far as their keys match. Return the cost units of this work."""
    notifier = keyspace.notifier
    if notifier is None or not notifier.unrecorded:
        return 0
    events, notifier.unrecorded = notifier.unrecorded, []
    name, patterns, fits, key_cost = choice_of(keyspace.stream_setting.text)
    entries = []
    key_bytes = 0
    names_fields = not keyspace.is_before(REDIS_8_REPLIES_SINCE)
    for _, event, number, key, fields in events:
        key_bytes += len(key)
        if fits(key) and (key != name or number != _home(keyspace)):
            entry = [b"event", event, b"key", key, b"db", b"%d" % number]
            if fields and event == b"hexpired" and names_fields and len(key) * len(fields) <= _KEY_COPIES_BYTES_MAX:
                entries += [[*entry, b"field", field] for field in fields]
            else:
                entries.append(entry)
    if entries:
        _add(keyspace, name, entries)
    return key_cost * len(events) + _ENTRY_COST * len(entries) + key_bytes * len(patterns) // NEW_BYTES_PER_UNIT


def _add(keyspace: Keyspace, name: bytes, entries: list[list[bytes]]) -> None:
    """Add entries as XADD does. Those for which XADD would fail are counted as lost."""
    home, setting, entry = _home(keyspace), keyspace.stream_setting, keyspace.entry
    assert entry is not None
    db = keyspace.databases[home or 0]
    stream = db.fetch_stored(name)
    if stream is None:
        stream = Stream()
    if home is None or not isinstance(stream, Stream) or stream.last_id + len(entries) > ID_MAX:
        keyspace.stream_setting = replace(setting, lost=setting.lost + len(entries))
        return
    for entry_id, fields in enumerate(entries, max(entry.date_ms << SEQUENCE_BITS, stream.last_id + 1)):
        stream.add_all([(entry_id, fields)], keyspace.thresholds)
    if 0 < setting.length_max < stream.length:
        stream.trim(setting.length_max, None, by_nodes=False, limit=0)
    db.put(name, stream)
    if name not in entry.removed[-1:]:  # no command names the stream, so the leader must be told to serve its readers
        entry.removed.append(name)


def keeping_stream(handler: Handler) -> Handler:
    """Return the handler of FLUSHALL, FLUSHDB or SWAPDB that leaves the stream where it is, and adds an entry for each
    database that the command names."""

    def execute(db: Database, argv: list[bytes]) -> Reply:
        keyspace = db.keyspace
        if not keyspace.stream_setting.text:
            return handler(db, argv)
        name, event = choice_of(keyspace.stream_setting.text).name, argv[0].lower()
        numbers = _numbers_of(db, argv)
        # After SWAPDB, a key of the same name in the other database would be in the way. So it stays, too.
        home = _home(keyspace)
        holders = [keyspace.databases[(home or 0) if number == _ALL_DATABASES else number] for number in numbers]
        kept = [(each, each.fetch(name), each.expires.get(name), name in each.protected.members) for each in holders]
        reply = handler(db, argv)
        if reply is not OK or not numbers:
            return reply
        if any(each.number == home and isinstance(value, Stream) for each, value, *_ in kept):
            for each, value, deadline_ms, is_protected in kept:
                each.remove(name)
                if value is not None:
                    place(each, name, value, deadline_ms, is_protected=is_protected)
        units = record(keyspace)
        _add(keyspace, name, [[b"event", event, b"key", b"", b"db", b"%d" % number] for number in numbers])
        count(keyspace, units + _ENTRY_COST * len(numbers))
        return reply

    return execute


def _numbers_of(db: Database, argv: list[bytes]) -> list[int]:
    """Return the numbers of the databases that one of WHOLE_DATABASES changes."""
    command = argv[0].lower()
    if command != b"swapdb":
        return [db.number if command == b"flushdb" else _ALL_DATABASES]
    numbers = [each for each in map(parse_integer, argv[1:]) if each is not None]
    return numbers if len({each for each in numbers if 0 <= each < len(db.keyspace.databases)}) == 2 else []

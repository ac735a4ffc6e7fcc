"""Recognises the differences between raftkv and real servers that depend on their version: Redis 7.0 has some answers
that raftkv has taken from Redis 8, and newer servers have some that it has not.

differences.py names each difference and its reason. A rule here takes one of them
out of the server's reply. The rest is compared as usual, so any other fault in the same reply still shows. Where a
difference would leave the servers with different data, `prepared` or servers.py avoids it.
"""

import re
from collections.abc import Iterator
from itertools import chain, pairwise
from typing import Any, Final

from raftkv.commands.replies import Error
from raftkv.redis.engine.thresholds import Thresholds
from raftkv.redis.handlers.arguments import EXPIRY_UNITS
from raftkv.redis.rdb.payload import FOOTER_BYTES, payload_of, value_of, with_footer
from raftkv.redis.rdb.type_numbers import EXPIRING_HASHES, EXPIRING_SETS, HASH, HASH_LISTPACK, STREAMS, ZSET_LISTPACK
from raftkv.redis.registry import BUILT_IN, COMMANDS
from raftkv.redis.types.dict_collection import DictCollection
from raftkv.redis.types.expiring import DATE_MS_MAX
from raftkv.redis.types.hash import expiry_commands as hash_expiry
from raftkv.redis.types.stream.value import Stream
from tests.redis_machine.differences import (
    NEWER_FIELDS,
    OLDER_ERRORS,
    REDIS_8_ERRORS,
    VALKEY_ERRORS,
    VALKEY_FIELD_ERRORS,
)
from tests.redis_machine.servers import PAST, Server
from tests.redis_machine.words import Argv

OPTIONS: Final = {"set-max-listpack-entries": "0"}
"""With these settings, a newer server stores values as Redis 7.0 does."""

_OTHER_WORDS: Final = {"redis7": OLDER_ERRORS, "redis8": REDIS_8_ERRORS, "valkey": VALKEY_ERRORS}
_SLACK_MS: Final = 30_000
_HASHES_IN_VALKEY: Final = ((b"listpackex", b"listpack"), (b"listpackex", b"hashtable"))
_EXPIRING_FIELDS: Final = frozenset(spec.name.encode() for spec in hash_expiry.command.specs)
_NEW_VALUE: Final = (b"new", b"overwritten")
_BAD_ARGUMENT: Final = ("ERR syntax error", "ERR value is not an integer")
_BAD_TIME: Final = ("ERR invalid expire time", "ERR value is not an integer")


def as_in_redis_7(server: Server, argv: Argv, ours: Any, theirs: Any) -> Any:
    """Return the server's reply without the known differences."""
    line = [arg.lower() for arg in argv]
    if server.kind == "redis7":
        return _from_redis_7(line, ours, theirs)
    if line[0] == b"dump" and _same_expiring_hash(ours, theirs, server.kind):
        return ours
    if line[0] == b"xinfo" and server.kind == "valkey":
        theirs = _counters(with_fields_of(theirs, ours), theirs)
    theirs = _dump(line, _entries_read(line, ours, theirs) if server.kind == "valkey" else theirs)
    theirs = _digits(line, ours, _limits(line, ours, _object(line, ours, theirs, server.kind)))
    return _other_checks(line, ours, error_texts(ours, theirs, server.kind), server.kind)


def _from_redis_7(line: Argv, ours: Any, theirs: Any) -> Any:
    said, here = (each.text if isinstance(each, Error) else "" for each in (theirs, ours))
    match line:
        case [b"bitcount" | b"bitpos", *_] if here.startswith(_BAD_ARGUMENT):
            is_known = theirs in (0, -1) or said.startswith(("WRONGTYPE", *_BAD_ARGUMENT))
        case [b"lpos", *options]:
            is_known = b"-9223372036854775808" in options and here.startswith("ERR value is out of range")
        case [b"scan", cursor, *_] | [b"hscan" | b"sscan" | b"zscan", _, cursor, *_] if cursor[:1] in b"- \0":
            is_known = "ERR invalid cursor" in (said, here)
        case [b"xinfo", *_]:
            return _counters(with_fields_of(theirs, ours), theirs)
        case _:
            is_known = False
    return ours if is_known else _digits(line, ours, _entries_read(line, ours, error_texts(ours, theirs, "redis7")))


def _entries_read(line: Argv, ours: Any, theirs: Any) -> Any:
    """Return the server's payload of a stream with our `entries-read`."""
    if not (line[0] == b"dump" and type(ours) is type(theirs) is bytes and {ours[0], theirs[0]} <= set(STREAMS)):
        return theirs
    here, there = (value_of(BUILT_IN, each, Thresholds()) for each in (ours, theirs))
    assert isinstance(here, Stream)
    assert isinstance(there, Stream)
    names = here.groups.keys() & there.groups.keys()
    different = [name for name in names if here.groups[name].entries_read != there.groups[name].entries_read]
    for name in different:
        there.groups[name].entries_read = here.groups[name].entries_read
    return payload_of(BUILT_IN, there) if different else theirs


def _same_expiring_hash(ours: Any, theirs: Any, kind: str) -> bool:
    """Whether two payloads have the same fields with about the same deadlines, in forms that may differ."""
    if not (isinstance(ours, bytes) and isinstance(theirs, bytes)):
        return False
    is_known = (ours[0], theirs[0], kind) == (HASH_LISTPACK, HASH, "valkey")
    if not is_known and {ours[0], theirs[0]}.isdisjoint((*EXPIRING_HASHES, *EXPIRING_SETS)):
        return False
    here, there = (value_of(BUILT_IN, each, Thresholds()) for each in (ours, theirs))
    assert isinstance(here, DictCollection)
    assert isinstance(there, DictCollection)
    if here.members != there.members or here.deadlines.keys() != there.deadlines.keys():
        return False
    return all(abs(date_ms - there.deadlines[field]) <= _SLACK_MS for field, date_ms in here.deadlines.items())


def _dump(line: Argv, theirs: Any) -> Any:
    if not (line[0] == b"dump" or line[:2] == [b"function", b"dump"]) or not isinstance(theirs, bytes):
        return theirs
    if line[0] == b"dump" and theirs[0] in (*STREAMS, ZSET_LISTPACK):
        return payload_of(BUILT_IN, value_of(BUILT_IN, theirs, Thresholds()))
    return with_footer(theirs[:-FOOTER_BYTES])


def _object(line: Argv, ours: Any, theirs: Any, kind: str) -> Any:
    if line[:2] == [b"object", b"encoding"]:
        is_known = (ours, theirs) in ((b"quicklist", b"listpack"), (b"embstr", b"raw"), (b"raw", b"embstr"))
        is_known |= (ours, theirs) == (b"skiplist", b"btree")
        if kind == "valkey":
            is_known |= (ours, theirs) in _HASHES_IN_VALKEY
        return ours if is_known else theirs
    return ours if line[:2] == [b"object", b"refcount"] and (ours, theirs) == (2**31 - 1, 1) else theirs


def _limits(line: Argv, ours: Any, theirs: Any) -> Any:
    """APPROX is an estimate there, and after MAXSIZE the last stream may have no entries."""
    if line[0] == b"sunioncard" and b"approx" in line and type(ours) is type(theirs) is int:
        return ours if abs(ours - theirs) <= 1 + ours // 30 else theirs
    if b"maxsize" in line and type(ours) is type(theirs) is list and len(theirs) == len(ours) + 1:
        return theirs if theirs[-1][1] else theirs[:-1]
    return theirs


def _digits(line: Argv, ours: Any, theirs: Any) -> Any:
    spec = COMMANDS.get(line[0])
    if spec is None or spec.group not in ("sorted-set", "geo", "scripting"):
        return theirs
    if isinstance(ours, list) and isinstance(theirs, list) and len(ours) == len(theirs):
        return [_digits(line, *pair) for pair in zip(ours, theirs, strict=True)]
    if type(ours) is not type(theirs) or not isinstance(theirs, bytes | float):
        return theirs
    try:
        here, there = float(ours), float(theirs)
    except ValueError:
        return theirs
    is_rounded = spec.group == "geo" and float(f"{here:.17f}") == there  # Redis 7.0 and Valkey have 17 decimals
    return ours if here == there or is_rounded else theirs


def _counters(ours: Any, theirs: Any, name: Any = None) -> Any:
    """Return a reply to XINFO with our `entries-read` and `lag`. `name`: what the reply calls this part."""
    if isinstance(ours, dict) and isinstance(theirs, dict):
        return {name: _counters(ours.get(name), each, name) for name, each in theirs.items()}
    if isinstance(ours, list) and isinstance(theirs, list) and len(ours) == len(theirs):
        return [_counters(*each) for each in zip(ours, theirs, [None, *theirs], strict=False)]
    return ours if name in (b"entries-read", b"lag") else theirs


def with_fields_of(theirs: Any, ours: Any) -> Any:
    """Return our reply to XINFO without the newer fields that the server's reply has nowhere."""
    return _fields(ours, frozenset(name for name in NEWER_FIELDS if repr(name) not in repr(theirs)))


def without_newer_fields(reply: Any) -> Any:
    """Remove from a reply of XINFO what Redis 7.0 does not have."""
    return _fields(reply, NEWER_FIELDS)


def without_activity(reply: Any) -> Any:
    """Remove from a reply of XINFO the times that Redis 7.0 does not have."""
    return _fields(reply, frozenset({b"inactive", b"active-time"}))


def _fields(theirs: Any, lacking: frozenset[bytes]) -> Any:
    if isinstance(theirs, dict):
        return {name: _fields(each, lacking) for name, each in theirs.items() if name not in lacking}
    if not isinstance(theirs, list):
        return theirs
    named = {at for at in range(0, len(theirs), 2) if isinstance(theirs[at], bytes) and theirs[at] in lacking}
    return [_fields(each, lacking) for at, each in enumerate(theirs) if at - at % 2 not in named]


def error_texts(ours: Any, theirs: Any, kind: str) -> Any:
    """Return our error if the server's error has only other words."""
    if not (isinstance(ours, Error) and isinstance(theirs, Error)):
        return theirs
    wanted, text = ours.text, theirs.text
    if kind == "valkey":
        wanted = re.sub(r" script: \w+, on @", " script: on @", wanted)
    for here, there in _OTHER_WORDS[kind]:
        if here in wanted:
            text = re.sub(re.escape(there).replace(r"\*", ".*"), here, text)
    return ours if text == wanted else theirs


def is_older_end_of_waiting(ours: Any, theirs: Any) -> bool:
    """Whether these are the errors of raftkv and of Redis 7.0 for a consumer whose stream or group is gone."""
    if not (isinstance(ours, Error) and isinstance(theirs, Error)):
        return False
    if theirs.text.startswith("UNBLOCKED the stream key"):
        return ours.text.startswith(("NOGROUP", "WRONGTYPE"))
    return theirs.text.startswith("NOGROUP the consumer group") and ours.text.startswith("NOGROUP")


def in_older_words(reply: Any) -> Any:
    """Return a denial, or a reply of ACL DRYRUN, in the words of Redis 7.0."""
    if isinstance(reply, bytes):
        return re.sub(rb"^User \S* has no", b"This user has no", reply)
    if not isinstance(reply, Error):
        return reply
    text = re.sub(r"^NOPERM User \S* has no", "NOPERM this user has no", reply.text)
    older = r"NOPERM this user has no permissions to access one of the \1s used as arguments"
    return Error(re.sub(r"^NOPERM No permissions to access a (\w+)$", older, text))


def _other_checks(line: Argv, ours: Any, theirs: Any, kind: str) -> Any:
    said, here = (each.text if isinstance(each, Error) else "" for each in (theirs, ours))
    match line:
        case [b"bitcount", _, _] if kind == "valkey":
            is_known = here == "ERR syntax error"
        case [b"bitcount" | b"bitpos", *_]:
            is_known = said.startswith(_BAD_ARGUMENT) and here.startswith(_BAD_ARGUMENT)
        case [b"getex", *_] if kind == "valkey":
            is_known = said.startswith(_BAD_TIME) and (ours is None or here.startswith("WRONGTYPE"))
        case [name, *_] if kind == "valkey" and name in _EXPIRING_FIELDS:
            is_known = _is_same_mistake(line, here, said) or _checks_time_in_other_order(line, here, said, theirs)
            is_known |= here.startswith("ERR Mandatory argument FIELDS") and isinstance(theirs, list)
        case [b"increx", *_] if kind == "valkey":
            is_known = said == "ERR syntax error" and re.match("ERR .*(is not a|cannot be Infinity)", here) is not None
        case [b"xdelex", _, b"acked", *_] if kind == "valkey" and type(ours) is type(theirs) is list:
            is_known = len(ours) == len(theirs) and all(
                pair[0] == pair[1] or pair == (2, -1) for pair in zip(ours, theirs, strict=True)
            )
        case [b"scan", *_] if kind == "valkey":
            is_known = re.fullmatch("ERR unknown type name '(x|nothing)'", said) is not None
        case [b"eval" | b"evalsha", *_, text] if kind == "valkey" and here and text != text.strip(b"\r\n"):
            is_known = here.split() == said.split()
        case [b"eval" | b"eval_ro", script, *_]:
            is_known = re.search(rb"redis_version", script) is not None
        case _:
            is_known = False
    return ours if is_known else theirs


def _is_same_mistake(line: Argv, here: str, said: str) -> bool:
    """A line without the word FIELDS has several mistakes, and each server may name another one."""
    if b"fields" not in line[2:]:
        any_mistake = ("WRONGTYPE", *_BAD_TIME, *VALKEY_FIELD_ERRORS, *chain(*VALKEY_FIELD_ERRORS.values()))
        return here.startswith(any_mistake) and said.startswith(any_mistake)
    return any(here.startswith(ours) and said.startswith(theirs) for ours, theirs in VALKEY_FIELD_ERRORS.items())


def _checks_time_in_other_order(line: Argv, here: str, said: str, theirs: Any) -> bool:
    """Whether the line has a wrong time, and only one server has got as far as to check it. Valkey checks the time
    before the type of the key. Only its HSETEX checks the type, NX and XX first."""
    times = [text for unit, text in pairwise(line[2:]) if unit.upper() in EXPIRY_UNITS]
    if not any(
        not text.isdigit() or int(text) > DATE_MS_MAX for text in (line[2:3] if b"expire" in line[0] else times)
    ):
        return False
    if line[0] != b"hsetex":
        return here.startswith("WRONGTYPE") and said.startswith(_BAD_TIME)
    is_stopped = said.startswith("WRONGTYPE") or (theirs == 0 and not {b"nx", b"xx"}.isdisjoint(line[2:]))
    return here.startswith(_BAD_TIME) and is_stopped


def prepared(server: Server, argv: Argv) -> Iterator[Argv]:
    """Yield the lines after which the server has the same data as raftkv. Redis 7.0 may not create a consumer."""
    match [word.lower() for word in argv[:2]] if server.kind == "redis7" else []:
        case [b"xreadgroup", b"group"] if b"STREAMS" in argv[4:]:
            rest = argv[argv.index(b"STREAMS", 4) + 1 :]
            yield from ([b"XGROUP", b"CREATECONSUMER", key, *argv[2:4]] for key in rest[: len(rest) // 2])
        case [b"xclaim" | b"xautoclaim", _]:
            yield [b"XGROUP", b"CREATECONSUMER", *argv[1:4]]
    yield argv


_STREAM_METADATA_WRITES = b"xdelex xackdel xgroup xreadgroup xsetid xack xclaim xautoclaim".split()


def is_watched_alike(server: Server, argv: Argv) -> bool:
    """Return False if the server's WATCH may ignore the line: SET with a time in the past, and LTRIM in Valkey.
    Also if only Valkey's WATCH may notice the line: a change of a stream's consumer groups or last ID."""
    if server.kind != "redis7" and argv[0].lower() == b"set" and PAST & set(pairwise(argv)):
        return False
    return not (server.kind == "valkey" and argv[0].lower() in (b"ltrim", *_STREAM_METADATA_WRITES))


def same_events(server: Server, argv: Argv, ours: list[tuple[bytes, bytes]], theirs: list[tuple[bytes, bytes]]) -> bool:
    """Return whether the notifications of a line are equal, or differ because its deadline is in the past."""
    if ours == theirs:
        return True
    here, there = ([text for channel, text in each if channel.startswith(b"__keyspace")] for each in (ours, theirs))
    name, *rest = (arg.lower() for arg in argv)
    if name in (b"eval", b"evalsha", b"fcall") and rest[1:2] == [b"0"] and rest[2:]:  # it runs the line in ARGV
        name, *rest = rest[2:]
    if name == b"set" and {b"exat", b"pxat"} & set(rest) and b"1" in rest[3:]:
        return here in ([], [b"del"]) and (server.kind, there[-2:]) in (("redis7", [b"set", b"expire"]), ("valkey", []))
    if server.kind == "redis7":
        return False
    if name == b"msetex" and {b"exat", b"pxat"} & set(rest) and b"1" in rest[3:]:  # there a key may be new twice
        return [each for each in here if each not in _NEW_VALUE] == [each for each in there if each not in _NEW_VALUE]
    if server.kind == "valkey" and name in _EXPIRING_FIELDS and b"hdel" in here:
        return [b"hdel" if each == b"hexpired" else each for each in there if each != b"hexpire"] == here
    is_expiring = name in (b"expire", b"pexpire", b"expireat", b"pexpireat", b"getex", b"increx", b"restore")
    return server.kind == "valkey" and is_expiring and (here, there) == ([b"del"], [])

"""Makes copies of keys, within a size limit. This never changes the state."""

from collections.abc import Mapping, Sequence
from itertools import chain
from typing import Final

import msgspec
from msgspec.structs import replace

from raftkv.commands.refusals import Refused, too_large_to_copy
from raftkv.commands.replies import Reply
from raftkv.machine.internal_commands import KeyNeed
from raftkv.redis.engine.database import Database
from raftkv.redis.engine.deadlines import is_absolute
from raftkv.redis.engine.values import Stored
from raftkv.redis.types.codec import ChunkSize, ValueChunk
from raftkv.redis.types.hash.value import Hash
from raftkv.redis.types.list.value import List
from raftkv.redis.types.module.value import ModuleValue
from raftkv.redis.types.registry import Registry
from raftkv.redis.types.set.expiring import ExpiringSet
from raftkv.redis.types.set.value import Set
from raftkv.redis.types.stream.value import Stream
from raftkv.redis.types.string.rope import String
from raftkv.redis.types.zset.value import SortedSet

COPY_BYTES_MAX: Final = 16 * 1024 * 1024
"""The most that a command or a transaction copies from one group, or to one."""

PIECE_BYTES: Final = 64
"""What each element counts beside its content. This limits the time for many small ones."""

_CHUNK_PIECES: Final = 4096


class KeyCopy(msgspec.Struct, array_like=True):
    """A copy of one key: its whole value, or an excerpt.

    time_ms: the running time from which `ttl_ms` and the times in `chunks` count.
    ttl_ms: an absolute deadline stands here as it is stored.
    chunks: of the whole value. Without any, `excerpt` has commands that make a value with the needed part.
    """

    name: bytes
    type_name: str
    time_ms: int
    ttl_ms: int | None
    chunks: list[ValueChunk] = []
    excerpt: list[list[bytes]] = []
    is_protected: bool = False

    @property
    def size_bytes(self) -> int:
        """The size of the whole value, or 0 for an excerpt."""
        return sum(_size_of(chunk.pieces) for chunk in self.chunks)

    def value(self, registry: Registry, time_ms: int) -> Stored:
        """Return the whole value, with its times counted from `time_ms`."""
        codec, value = registry.type_named(self.type_name).codec, None
        for chunk in self.chunks:
            value = codec.join(value, replace(chunk, pieces=list(chunk.pieces)), time_ms - self.time_ms)
        assert value is not None
        return value


decode_copies: Final = msgspec.msgpack.Decoder(list[KeyCopy]).decode


def _size_of(pieces: Sequence[bytes]) -> int:
    return sum(map(len, pieces)) + PIECE_BYTES * len(pieces)


def _filler(names: Sequence[bytes]) -> bytes:
    """Return a name that stands for all other members."""
    return b"_" * (1 + max(map(len, names), default=0))


class Copier:
    """Its methods raise Refused as soon as all its copies together exceed `bytes_max`."""

    def __init__(self, db: Database, bytes_max: int) -> None:
        self.size_bytes = 0
        self._db = db
        self._bytes_max = bytes_max

    def copies(self, needs: Mapping[bytes, KeyNeed]) -> list[KeyCopy]:
        """Keys that do not exist are left out."""
        if (observers := self._db.keyspace.observers) is not None:  # the effects report the other keys
            observers.on_read(self._db.number, [key for key, need in needs.items() if need.is_whole])
        return [self.copy(key, need) for key, need in needs.items() if self._db.peek_stored(key) is not None]

    def copy(self, key: bytes, need: KeyNeed) -> KeyCopy:
        db, keyspace = self._db, self._db.keyspace
        value, deadline_ms, time_ms = db.values[key], db.expires.get(key), db.time_of(key)
        if time_ms == keyspace.log_time_ms:  # no lock has stopped its clock
            time_ms = keyspace.clock_ms
        codec = keyspace.registry.type_of(value).codec
        ttl_ms = deadline_ms if deadline_ms is None or is_absolute(deadline_ms) else max(1, deadline_ms - time_ms)
        copy = KeyCopy(key, codec.type_name, time_ms, ttl_ms, is_protected=key in db.protected.members)
        if not need.is_whole and isinstance(value, ModuleValue):
            value = ModuleValue(value.type_name, value.version, ())  # only its type matters
        elif not need.is_whole and type(value) is ExpiringSet:
            value = self._part_with_deadlines(key, need)
        elif not need.is_whole:
            copy.excerpt = self._excerpt(key, need)
            self.count(key, [*chain.from_iterable(copy.excerpt)])
            return copy
        self._check(key, len(value) if isinstance(value, String) else PIECE_BYTES * len(value))
        self.count(key, [key])
        for chunk in codec.split(value, ChunkSize(_CHUNK_PIECES, self._bytes_max), lambda collection: collection):
            self.count(key, chunk.pieces)
            copy.chunks.append(chunk)
        return copy

    def count(self, key: bytes, pieces: Sequence[bytes]) -> None:
        self.size_bytes += _size_of(pieces)
        self._check(key)

    def _check(self, key: bytes, more_bytes: int = 0) -> None:
        if self.size_bytes + more_bytes > self._bytes_max:
            raise Refused(too_large_to_copy(key, self._bytes_max))

    def _excerpt(self, key: bytes, need: KeyNeed) -> list[list[bytes]]:
        value, names = self._db.peek(key), list(dict.fromkeys(need.names))
        filler = _filler(names)
        if isinstance(value, List):
            elements = [each for ends in self._ends(key, need) for each in value.elements.range(*ends)]
            return [[b"RPUSH", key, *(elements or [filler])]]
        if isinstance(value, SortedSet):
            pairs = [each for ends in self._ends(key, need) for each in value.pairs(*ends)] or [(0.0, filler)]
            pairs += [(value.members[each], each) for each in names if need.ends and each in value.members]
            return [[b"ZADD", key, *(arg for score, member in pairs for arg in (b"%r" % score, member))]]
        if isinstance(value, Set):
            members = [each for each in names if each in value.members]
            return [[b"SADD", key, *members, *([filler] if len(members) < len(value) else [])]]
        if isinstance(value, Stream):
            groups = [filler, *(each for each in names if each in value.groups)]
            return [[b"XGROUP", b"CREATE", key, each, b"0", b"MKSTREAM"] for each in groups]
        return [[b"HSET", key, filler, b""] if isinstance(value, Hash) else [b"SET", key, b""]]

    def _part_with_deadlines(self, key: bytes, need: KeyNeed) -> ExpiringSet:
        """Commands could not make this excerpt, because a deadline may pass while the key is locked."""
        value = self._db.peek_as(key, Set)
        assert value is not None
        members = dict.fromkeys(each for each in need.names if each in value.members)
        deadlines = {each: value.deadlines[each] for each in members if each in value.deadlines}
        if len(members) < len(value):
            members[_filler(need.names)] = None
        return ExpiringSet(members, deadlines)

    def _ends(self, key: bytes, need: KeyNeed) -> list[tuple[int, int]]:
        """Return (start, stop) of the needed elements."""
        length = len(self._db.values[key])
        self._check(key, PIECE_BYTES * min(length, 2 * need.ends))
        if length <= 2 * need.ends:
            return [(0, length)]
        return [(0, need.ends), (length - need.ends, length)] if need.ends else []


def copy_keys(db: Database, argv: list[bytes]) -> Reply:
    """Execute the internal read COPYKEYS."""
    keyspace = db.keyspace
    if keyspace.entry is not None and not keyspace.entry.wants_replies:
        return None
    keyspace.spend_on_reply(0)
    copier = Copier(db, int(argv[1]))
    try:
        return msgspec.msgpack.encode(copier.copies(dict.fromkeys(argv[2:], KeyNeed(is_whole=True))))
    finally:
        keyspace.reply_budget.add(copier.size_bytes // PIECE_BYTES)

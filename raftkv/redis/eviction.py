"""Choose keys to delete when memory is full, as `maxmemory-policy` asks, and delete them.

Only the leader chooses. Its choice is the internal command EVICT, which all members execute. It spares the keys that
BLESS protects.

Redis draws some keys at random, and deletes the one that suits the policy best. A Python dict cannot draw keys. So this
happens in three steps::

    listing    all keys that may be deleted, listed at one moment
       |       a sample is every n-th key of the listing: old and new ones, from all databases
    sample     about 1000 keys, ranked by their last use, their count of uses, or their deadline
       |       one in `eviction_samples` of them, or in 64, is chosen: those that rank lowest
    chosen     deleted one after the other, unless they were used in the meantime

A listing serves until each of its keys was in a sample. By then a fifth of them are gone, with the usual settings.
A large table (`engine/tables.py`) can draw keys. It is not listed, and its share of each sample is drawn.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import cache
from itertools import filterfalse, islice, repeat
from math import ceil, gcd
from operator import itemgetter
from typing import Final, TypeGuard
from zlib import crc32

import msgspec

from raftkv.commands.command import Command, Kind
from raftkv.commands.keys import keys_of
from raftkv.commands.replies import Reply
from raftkv.machine.eviction import Deletion, EvictionSettings, Evictor
from raftkv.machine.internal_commands import MALFORMED, decode_evicted, evict_command
from raftkv.redis.change_stream import stream_keys
from raftkv.redis.engine import tables
from raftkv.redis.engine.database import Database, Keyspace
from raftkv.redis.engine.key_use import KeyUse, LastUses, UseCounts
from raftkv.redis.engine.lazy_free import members_waiting
from raftkv.redis.engine.locks import KeySet
from raftkv.redis.engine.tables import HashTable
from raftkv.redis.engine.versions import SECOND_RELEASE
from raftkv.redis.types.registry import Registry

KEYS_MAX: Final = 4096
"""One entry deletes at most this many keys: a few milliseconds of work for each member."""

NAMES_BYTES_MAX: Final = 256 * 1024
"""The names of the keys in one entry have at most this size together. Only a single one may be longer."""

SAMPLE_KEYS: Final = 1000
SAMPLES_IN_CHOICE: Final = 20
"""One choice takes at most this many samples: about 20 ms of the leader's time. The next choice goes on."""

EXACTNESS_MAX: Final = 64
"""More `eviction_samples` would hardly make a difference, but deleting would be slower than writing."""

SIZED_KEYS: Final = 1000
"""How many keys are looked at to estimate the memory of all keys."""

SIZED_AGAIN_KEYS: Final = 300
"""They are looked at again after one millisecond for this many keys, which takes 1 % of the time. In between, the
number of keys tells how much memory they take."""

READS_NOTED_MAX: Final = 128
"""Of all reads that are answered together, about this many are noted. So noting takes at most 2 % of their time."""

READS_TOLD_MAX: Final = 16_384
"""How many reads a member tells the others each second. More would show little more about the use of keys."""

_MEMBER_BYTES: Final = 80
"""About how much memory a member of a large collection takes until it is freed."""


class KeyEvictor(Evictor):
    version = SECOND_RELEASE

    def __init__(self, keyspace: Keyspace) -> None:
        self.is_on = False
        self._settings = EvictionSettings()
        self.view_bytes: Callable[[], int] = lambda: 0
        self._keyspace = keyspace
        self._random = keyspace.read_random()
        """Taken now, because inside a script it would be the generator of the log entry."""

        self.notes_use = False
        """Whether the policy asks for the use of keys. Call `on_writes` and `on_reads` only then."""

        self._only_writes = False
        """Whether the policy asks only when keys were written."""

        self._told_ms = 0
        self._reads: set[int] = set()
        """The CRC-32 of keys that were read here, for the other members."""

        self._listing: _Listing | None = None
        self._samples_left = 0
        """How many samples the present choice may still take."""

        self._chosen: list[tuple[int, int, bytes]] = []
        """(rank, number of the database, key), the next one to delete at the end."""

        self._key_bytes = 0.0
        """About how much memory a key takes, with its value."""

        self._sized_ms = self._sized_keys = 0

    def follow_settings(self, settings: EvictionSettings) -> None:
        if settings == self._settings:
            return
        old, self._settings = self._settings, settings
        self.is_on = settings.eviction_policy != "noeviction"
        self._forget_choice()
        self.notes_use = settings.eviction_policy.endswith(("lru", "lrm", "lfu"))
        self._only_writes = settings.eviction_policy.endswith("lrm")
        is_same_kind = all(each.eviction_policy.endswith(("lru", "lrm")) for each in (old, settings))
        if not is_same_kind:
            self._keyspace.use = None

    def move_to(self, keyspace: Keyspace) -> None:
        """Go on with another keyspace: the member has restored a snapshot."""
        keyspace.use = self._keyspace.use
        self._keyspace = keyspace
        self._forget_choice()

    def _forget_choice(self) -> None:
        self._listing, self._chosen = None, []

    # ---- the use of keys

    def on_writes(self, commands: Sequence[list[bytes]], now_ms: int) -> None:
        """These commands were in an entry of the log."""
        hashes = _hashes_of(commands, _with_keys(self._keyspace.registry, self._only_writes))
        self._table(now_ms).on_used(hashes, now_ms, is_write=True)

    def on_reads(self, commands: Sequence[list[bytes]], now_ms: int) -> None:
        """These reads were answered here."""
        if self._only_writes:
            return
        if len(commands) > READS_NOTED_MAX:
            step = len(commands) // READS_NOTED_MAX + 1
            commands = commands[now_ms % step :: step]
        hashes = _hashes_of(commands, _with_keys(self._keyspace.registry, self._only_writes))
        self._table(now_ms).on_used(hashes, now_ms)
        if len(self._reads) < READS_TOLD_MAX:
            self._reads.update(hashes)

    def _table(self, now_ms: int) -> KeyUse:
        use = self._keyspace.use
        if use is None:
            settings = self._settings
            use = self._keyspace.use = (
                LastUses(now_ms)
                if settings.eviction_policy.endswith(("lru", "lrm"))
                else UseCounts(now_ms, self._random, settings.lfu_log_factor, settings.lfu_decay_minutes)
            )
            self.on_tick()
        return use

    def on_tick(self) -> None:
        """Let the table grow with the number of keys. Forget the listing if most of its keys are gone, as after
        FLUSHALL: it keeps their names."""
        keys = _length(self._keyspace.databases)
        if self._keyspace.use is not None:
            self._keyspace.use.on_tick(keys)
        if self._listing is not None and keys < self._listing.length // 2:
            self._forget_choice()

    def take_reads(self) -> list[int]:
        reads, self._reads = self._reads, set()
        return list(reads)[:READS_TOLD_MAX]

    def on_time(self, now_ms: int) -> None:
        self._told_ms = now_ms

    def on_reads_elsewhere(self, reads: Iterable[int]) -> None:
        if self.notes_use and not self._only_writes:
            now_ms = max(self._told_ms, self._keyspace.clock_ms)
            self._table(now_ms).on_used(reads, now_ms)

    # ---- the choice

    def held_bytes(self) -> int:
        old_contents = [database.old_contents for database in self._keyspace.databases]
        kept_bytes = sum(each.held_bytes for each in old_contents if each is not None)
        return kept_bytes + members_waiting() * _MEMBER_BYTES

    def idle_blocks(self) -> int:
        """A noted read is a number."""
        return len(self._reads)

    def forget_sizes(self) -> None:
        self._sized_keys = 0

    def data_bytes(self) -> int:
        databases, now_ms = self._keyspace.databases, self._keyspace.clock_ms
        keys = _length(databases)
        if (
            now_ms - self._sized_ms > keys // SIZED_AGAIN_KEYS
            or not self._sized_keys // 2 <= keys <= self._sized_keys * 2
        ):
            self._sized_ms, self._sized_keys = now_ms, keys
            step = keys // SIZED_KEYS + 1
            self._key_bytes = sum([_estimated_bytes(each, step) for each in databases]) / max(1, keys)
        return int(keys * self._key_bytes) + self.view_bytes()

    def choose(self, wanted_bytes: int) -> Deletion | None:
        keys: dict[int, list[bytes]] = {}
        taken: set[tuple[int, bytes]] = set()
        freed_bytes = names_bytes = 0
        self._samples_left = SAMPLES_IN_CHOICE
        while freed_bytes < wanted_bytes and len(taken) < KEYS_MAX:
            found = self._next_key(taken)
            if found is None or (taken and names_bytes + len(found[1]) > NAMES_BYTES_MAX):
                break
            taken.add(found)
            number, key = found
            keys.setdefault(number, []).append(key)
            freed_bytes += self._keyspace.databases[number].size_bytes(key, samples=5)
            names_bytes += len(key)
        return Deletion(evict_command(keys, only_expiring=self._only_expiring), freed_bytes) if keys else None

    @property
    def _only_expiring(self) -> bool:
        return self._settings.eviction_policy.startswith("volatile")

    def _next_key(self, taken: set[tuple[int, bytes]]) -> tuple[int, bytes] | None:
        """Return (number of the database, key), the next one to delete. `taken`: those that are still there because the
        command was not executed yet. None: this choice finds no other one."""
        while self._chosen or self._choose_more(taken):
            while self._chosen:
                rank, number, key = self._chosen.pop()
                database = self._keyspace.databases[number]
                if _may_go(database, key, self._only_expiring) and self._rank(database, key) == rank:
                    return number, key
        return None

    def _choose_more(self, taken: set[tuple[int, bytes]]) -> bool:
        """Take the next sample, and choose from it. Return False if no key is left, or if this choice has taken enough
        samples."""
        if not self._samples_left:
            return False
        self._samples_left -= 1
        listing, is_new = self._listing, False
        if listing is None or listing.is_used_up:
            listing, is_new = _Listing(self._keyspace.databases, self._only_expiring), True
            if listing.is_used_up:
                return False
        sample = listing.take()
        ranked = [
            (self._rank(database, key), number, key)
            for number, keys in sample
            for database in [self._keyspace.databases[number]]
            for key in keys
            if key in _candidates(database, self._only_expiring)
        ]
        is_old = 2 * len(ranked) < sum(len(keys) for _, keys in sample)
        self._listing = None if is_old else listing
        if any(self._keyspace.databases[number].protected for number, _ in sample):
            ranked = [each for each in ranked if each[2] not in self._keyspace.databases[each[1]].protected.members]
        if spared := taken | stream_keys(self._keyspace):
            ranked = [each for each in ranked if each[1:] not in spared]
        if self._settings.eviction_policy.endswith("random"):
            self._keyspace.read_random().shuffle(ranked)
        ranked.sort(key=itemgetter(0))  # keys of the same rank keep their order: the older one goes first
        del ranked[max(1, len(ranked) // min(self._settings.eviction_samples, EXACTNESS_MAX)) :]
        self._chosen = ranked[::-1]
        return bool(ranked) or not is_new

    def _rank(self, database: Database, key: bytes) -> int:
        """Return a number that is lower for a key that should be deleted earlier."""
        if self._keyspace.use is not None:
            return self._keyspace.use.rank(key)
        is_by_ttl = self._settings.eviction_policy == "volatile-ttl"
        return self._keyspace.now.running_ms(database.expires[key]) if is_by_ttl else 0


class _Listing:
    """All keys that may be deleted, as of one moment. They are taken out in samples."""

    def __init__(self, databases: Sequence[Database], only_expiring: bool) -> None:
        self._keys: dict[int, list[bytes | None]] = {}
        self._only_expiring = only_expiring
        self._drawn: list[tuple[Database, int]] = []
        """The databases that are not listed, each with its number of keys."""

        for database in databases:
            keys = _candidates(database, only_expiring)
            if _is_drawn(keys):
                self._drawn.append((database, len(keys)))
            elif database.values:
                protected = database.protected.members
                self._keys[database.number] = [*(filterfalse(protected.__contains__, keys) if protected else keys)]
        self.length = length = sum(map(len, self._keys.values())) + sum(length for _, length in self._drawn)
        self._step = max(1, length // SAMPLE_KEYS)
        while gcd(self._step, 2 * 3 * 5 * 7 * 11) > 1:
            self._step += 1  # keys may have been written in a pattern, such as a user's name, address and age in turn
        self._next = 0 if length else self._step

    @property
    def is_used_up(self) -> bool:
        return self._next >= self._step

    def take(self) -> list[tuple[int, list[bytes]]]:
        """Take out the next sample: (number of a database, keys)."""
        sample = []
        for number, keys in self._keys.items():
            taken = keys[self._next :: self._step]
            keys[self._next :: self._step] = [None] * len(taken)  # so that the names of deleted keys are freed
            sample.append((number, [key for key in taken if key is not None]))
        for database, length in self._drawn:
            count = len(range(self._next, length, self._step))
            sample.append((database.number, _some(database, _candidates(database, self._only_expiring), count)))
        self._next += 1
        return sample


def _is_drawn(keys: Mapping[bytes, object]) -> TypeGuard[HashTable[object]]:
    return type(keys) is HashTable and len(keys) > tables.DICT_KEYS_MAX


def _some(database: Database, keys: Mapping[bytes, object], count: int) -> list[bytes]:
    """Return about `count` different keys, old and new ones."""
    if not _is_drawn(keys):
        return list(islice(keys, 0, None, max(1, ceil(len(keys) / max(1, count)))))
    return list(dict.fromkeys(map(keys.choose, repeat(database.keyspace.read_random(), count))))


def _candidates(database: Database, only_expiring: bool) -> Mapping[bytes, object]:
    """Return a mapping with all keys that the policy may delete, and protected ones."""
    return database.expires if only_expiring else database.values


def _may_go(database: Database, key: bytes, only_expiring: bool) -> bool:
    return key in _candidates(database, only_expiring) and key not in database.protected.members


def _length(databases: Iterable[Database]) -> int:
    """Return the number of all keys."""
    return sum([len(database.values) for database in databases])


def _estimated_bytes(database: Database, step: int) -> int:
    """Estimate the memory of all keys of a database from one in `step` of them."""
    sample = _some(database, database.values, len(database.values) // step + 1)
    return sum(database.size_bytes(key, samples=5) for key in sample) * len(database.values) // max(1, len(sample))


# Which keys a command uses


_UNTOUCHED: Final = frozenset({"exists", "expiretime", "memory", "object", "pexpiretime", "pttl", "ttl", "type"})
"""These commands ask about a key, and do not count as its use."""


def _only_first(spec: Command) -> bool:
    """Whether the first argument after the name is the one key of this command."""
    return spec.keys == (1, 1, 1) and len(spec.key_specs) <= 1


@cache
def _with_keys(registry: Registry, only_writes: bool) -> dict[bytes, Command | None]:
    """Return the name of each command that uses keys -> its spec, or None if its one key is its first argument. Reads
    are in the log, too, if their pipeline or transaction writes."""
    return {
        name: None if _only_first(spec) else spec
        for name, spec in registry.commands.items()
        if spec.name not in _UNTOUCHED and (spec.key_specs or spec.keys != (0, 0, 0))
        if spec.kind is Kind.WRITE or not only_writes
        if spec.group != "scripting"  # a script reports its calls
    }


_OTHER: Final = False


def _hashes_of(commands: Iterable[list[bytes]], specs: Mapping[bytes, Command | None]) -> list[int]:
    """Return the CRC-32 of each key that these commands use, if they are in `specs`."""
    hashes: list[int] = []
    add, find = hashes.append, specs.get
    for argv in commands:
        if len(argv) < 2:
            continue
        spec = find(argv[0], _OTHER)
        if spec is _OTHER:
            spec = find(argv[0].lower(), _OTHER)
        if spec is None:
            add(crc32(argv[1]))
        elif isinstance(spec, Command) and spec.takes(len(argv)):
            hashes += [crc32(key) for key, _ in keys_of(spec, argv) or ()]
    return hashes


# Every member


def evict(db: Database, argv: list[bytes]) -> Reply:
    """Execute the internal command EVICT."""
    keyspace = db.keyspace
    try:
        evicted = decode_evicted(argv[1])
    except msgspec.DecodeError:
        return MALFORMED
    count, spared = 0, stream_keys(keyspace)
    for number, keys in evicted.keys.items():
        if 0 <= number < len(keyspace.databases):
            database = keyspace.databases[number]
            for key in keys:
                # The leader has chosen before it applied the latest commands. One may have been PERSIST or BLESS.
                is_protected = key in database.protected.members or (number, key) in spared
                may_go = not is_protected and (not evicted.only_expiring or key in database.expires)
                if number in keyspace.locks and keyspace.is_locked(KeySet(number, [key])):
                    continue
                if may_go and database.remove(key):
                    count += 1
                    database.tell_removed("e", b"evicted", key)
    keyspace.meter.evicted_keys += count
    return count

"""Counts the steps that scripts earn with the stored data that their commands return.

Each key has an account, which is opened with the size of the key when a command first names it. Replies earn steps
until the account is empty. So stored data earns once, and data that a script has created earns nothing. The keys of one
command share an account from then on, because RENAME, LMOVE or ZUNIONSTORE carry data from one to the other.
DEL opens no account, because it would take more memory than the key that it deletes.

All members must count the same. So only lengths and contents matter here, and never how a value is stored.
Any change needs a new version of the machine.
"""

from collections import defaultdict
from collections.abc import Iterable
from typing import Final

import msgspec

from raftkv.commands.command import WRITE
from raftkv.commands.numbers import parse_integer
from raftkv.commands.replies import OK, Excerpt, Reply
from raftkv.lua.values import ELEMENT_STEPS, FIELD_BYTES
from raftkv.redis.engine.database import Database
from raftkv.redis.engine.packed import unpacked
from raftkv.redis.engine.values import Collection, Packed, Stored
from raftkv.redis.engine.versions import CLEANUP_SCRIPTS_SINCE
from raftkv.redis.handlers.costs import PAYLOAD_BYTES_PER_UNIT, length_of
from raftkv.redis.scripting.allowance import ScriptAllowance
from raftkv.redis.types.module.value import ModuleValue
from raftkv.redis.types.stream.value import Stream
from raftkv.redis.types.string.rope import String
from raftkv.redis.used_keys import CommandKeys

KEY_STEPS: Final = 32
"""What a stored key earns when it is first named, so that a loop can delete or expire keys without reading them."""

_PART_STEPS: Final = 32
"""What each string of an element adds to an account. A stream entry can have many."""
_ASSUMED_STEPS: Final = ELEMENT_STEPS + 2 * _PART_STEPS
"""What an element adds to an account until its collection is measured."""

_FREE_UNITS: Final = 4
"""The cost units of commands that are free for each stored element."""
_OVERDRAFT: Final = 8
"""One command may use this many times the free units that are left. SPOP and SORT need more than ZUNIONSTORE."""

_POLLED_STEPS_MIN: Final = 100_000
"""Smaller accounts do not remember their last read, because there can be millions of them."""
_KEY_BYTES: Final = 200
_LISTING_KEYS: Final = frozenset({"keys", "randomkey", "scan"})
_SINGLE_ELEMENTS: Final = frozenset({bytes, Excerpt, str, float})
_PUBLISHING: Final = frozenset({"publish", "spublish"})
"""Their log entry keeps each message until it ends."""
_DELETING: Final = frozenset({"del", "unlink"})

_Key = tuple[Database, bytes]


class _Account(msgspec.Struct, gc=False):
    """What scripts may earn, and have earned, with the keys that share this account.

    opening: the steps that the lengths of its keys promised. limit: the same, or more after a measurement.
    free_units: the work that commands may still do without steps.
    may_measure: whether a collection may have longer elements than were assumed.
    earned: the steps that replies have earned. written: what the arguments of writes would earn.
    last_read: the last command, if that was a read. Polling earns nothing.
    successor: the account into which this one was merged.
    """

    opening: int = 0
    limit: int = 0
    free_units: int = 0
    may_measure: bool = False
    earned: int = 0
    written: int = 0
    last_read: list[bytes] | None = None
    successor: _Account | None = None

    def merge(self, other: _Account) -> None:
        self.opening += other.opening
        self.limit += other.limit
        self.free_units += other.free_units
        self.may_measure |= other.may_measure
        self.earned += other.earned
        self.written += other.written
        other.successor = self

    def current(self) -> _Account:
        account = self
        while account.successor is not None:
            account.successor = account.successor.successor or account.successor  # this keeps chains short
            account = account.successor
        return account


class _Traits(msgspec.Struct, frozen=True, gc=False):
    """What matters about a command. stores: it may add data. amplifies: that may be much more than its arguments."""

    name: str
    has_one_key: bool = False
    writes: bool = False
    stores: bool = False
    amplifies: bool = False


class Earnings:
    """The accounts of a script, or of all scripts of a transaction."""

    def __init__(self, databases: list[Database], keys: CommandKeys, allowance: ScriptAllowance) -> None:
        self.allowance = allowance
        self._command_keys = keys
        self._traits: dict[bytes, _Traits] = {}
        self._accounts = defaultdict[int, dict[bytes, _Account]](dict)
        self._listings = {db.number: _account_for(len(db.values)) for db in databases if db.values}
        """For the commands that return the names of keys."""

        self._deletions_left = sum(len(db.values) for db in databases)
        """How many keys DEL may still earn for. A key can come back without an account, as a change stream does."""

        # The rest describes the present command.
        self._command = _Traits("")
        self._db = databases[0]
        self._argv: list[bytes] = []
        self._account: _Account | None = None
        self._earns = False
        self._returned = 0
        self._measured: int | None = None
        self._stored_bytes = 0
        self._size_before = 0

    def before_command(self, db: Database, argv: list[bytes]) -> bool:
        """Find the account of a command, and return whether it needs `after_command`. Long scripts call this often."""
        command = self._command = self._traits.get(argv[0]) or self._traits_of(argv[0])
        self._stored_bytes = 0
        if command.has_one_key:
            account = self._accounts[db.number].get(argv[1])
            if account is None or account.successor is not None:
                account = self._account_of(db, argv[1], command.writes)
        elif argv == self._argv and db is self._db:  # finding several keys takes longer than many commands
            account = self._account
        else:
            self._db, self._argv = db, argv
            account = self._shared_account()
        self._db, self._argv, self._account = db, argv, account
        if command.stores:
            count = len(argv) - 2
            size_bytes = len(argv[2]) if count == 1 else sum(map(len, argv[2:]))
            if account is not None:
                account.written += count * _ASSUMED_STEPS + size_bytes
            if self.allowance.runtime.counts_stored:
                self._stored_bytes += count * FIELD_BYTES + size_bytes
                self._size_before = self._size_of_keys() if command.amplifies else 0
        self._earns = account is not None and (account.may_measure or account.earned < account.limit)
        if account is not None and self._earns:
            self._returned, self._measured = 0, None
            if account.limit >= _POLLED_STEPS_MIN and command.name not in _LISTING_KEYS:
                self._earns = argv != account.last_read
                account.last_read = None if command.writes else argv
        return self._earns or self._stored_bytes > 0 or command.name == "swapdb"

    def join_command(self, db: Database, argv: list[bytes]) -> None:
        """Like `before_command`, for one that may have run already. A pop may have removed its whole key."""
        self.before_command(db, argv)
        if self._account is not None and self._command.writes:
            self._account.may_measure = self._earns = True

    def after_command(self, reply: Reply) -> None:
        """Call this before the reply is converted. Raises OutOfMemory."""
        if type(reply) in _SINGLE_ELEMENTS:
            self.earn(ELEMENT_STEPS, 0)  # the conversion reports the elements of arrays, and the bytes of strings
        elif reply is OK and self._command.name == "swapdb":
            one, other, accounts = int(self._argv[1]), int(self._argv[2]), self._accounts
            accounts[one], accounts[other] = accounts[other], accounts[one]
        if self._stored_bytes:
            growth = max(0, self._size_of_keys() - self._size_before) if self._command.amplifies else 0
            self.allowance.runtime.allocate(self._stored_bytes + growth)

    def earn(self, steps: int, size_bytes: int) -> None:
        """Earn steps for a part of the present reply, as far as its account has them."""
        account = self._account
        if account is None or not self._earns:
            return
        self._returned += steps
        if account.earned + steps > account.limit:
            self._raise_limit(account)
            steps = min(steps, account.limit - account.earned)
        if steps:
            account.earned += steps
            self.allowance.grant(steps, min(steps, size_bytes))

    def take_free(self, units: int) -> int:
        """Return how many of these cost units of the present command are free."""
        account = self._account
        if account is None or account.free_units <= 0:
            return 0
        free = min(units, account.free_units * _OVERDRAFT)
        account.free_units -= free
        return free

    def _traits_of(self, spelling: bytes) -> _Traits:
        name = spelling.lower()
        spec = self._command_keys.commands.get(name)
        if spec is None:
            traits = _Traits(name.decode(), stores=name.decode() in _PUBLISHING)
        else:
            variants = (spec, *spec.subcommands)
            has_one_key = name in self._command_keys.with_one_key and abs(spec.arity) > 1 and name != b"move"
            writes = any(each.kind is WRITE for each in variants)
            stores = any("denyoom" in each.flags for each in variants)
            amplifies = stores and (spec.cost is not None or not has_one_key)
            traits = _Traits(spec.name, has_one_key, writes, stores, amplifies)
        self._traits[spelling] = traits
        return traits

    def _keys(self) -> list[_Key]:
        """The keys of the present command, including its target in another database."""
        db, argv = self._db, self._argv
        keys = [(db, name) for name in self._command_keys.named_keys(argv)]
        if self._command.name in ("move", "copy"):
            databases = db.keyspace.databases
            for number in map(parse_integer, argv[1 + len(keys) :]):
                if number is not None and 0 <= number < len(databases):
                    keys.append((databases[number], keys[-1][1]))
        return keys

    def _shared_account(self) -> _Account | None:
        command, db = self._command, self._db
        if command.name in _LISTING_KEYS:
            return self._listings.get(db.number)
        if command.name in _DELETING:
            self._earn_deletions(db, self._argv[1:])
            return None
        shared = None
        for db, name in self._keys():
            account = self._account_of(db, name, command.writes)
            if shared is None:
                shared = account
            elif account is not None and account is not shared:
                shared.merge(account)
        return shared

    def _earn_deletions(self, db: Database, names: list[bytes]) -> None:
        """A key that a command has named or created has an account, and earns nothing more."""
        accounts = self._accounts[db.number]
        unknown = [name for name in dict.fromkeys(names) if name in db.values and name not in accounts]
        if db.keyspace.is_before(CLEANUP_SCRIPTS_SINCE):
            for name in unknown:
                self._account_of(db, name, False)
        elif count := min(len(unknown), self._deletions_left):
            self._deletions_left -= count
            self.allowance.grant(count * KEY_STEPS, 0)

    def _account_of(self, db: Database, name: bytes, may_create: bool) -> _Account | None:
        """A missing key needs an account only if the command may create it."""
        accounts = self._accounts[db.number]
        if (known := accounts.get(name)) is not None:
            return known.current()
        value = db.values.get(name)
        if value is not None:
            self.allowance.grant(KEY_STEPS, 0)
        elif not may_create:
            return None
        elif self.allowance.runtime.counts_stored:
            self._stored_bytes += _KEY_BYTES + len(name)
        account = accounts[name] = _opened(value)
        return account

    def _raise_limit(self, account: _Account) -> None:
        """Measure the collections once. Replies have returned about as much by now, so this is linear work, too."""
        if account.may_measure:
            account.may_measure = False
            collections = [each for each in self._values() if not isinstance(each, String)]
            measured = sum(map(_measured_steps, collections))
            assumed = sum(map(len, collections)) * _ASSUMED_STEPS
            if assumed > account.opening:  # the script has added elements, perhaps by copying them
                measured = measured * account.opening // assumed
            self._measured = measured - account.written
        if self._measured is not None:
            removed = account.opening + self._returned if self._command.writes else 0
            account.limit = max(account.limit, self._measured + removed)

    def _values(self) -> list[Stored]:
        return [db.values[name] for db, name in dict.fromkeys(self._keys()) if name in db.values]

    def _size_of_keys(self) -> int:
        return sum(len(each) if isinstance(each, String) else length_of(each) * FIELD_BYTES for each in self._values())


def _account_for(elements: int, size_bytes: int = 0, *, may_measure: bool = False) -> _Account:
    steps = elements * _ASSUMED_STEPS + size_bytes
    return _Account(steps, steps, elements * _FREE_UNITS + size_bytes // PAYLOAD_BYTES_PER_UNIT, may_measure)


def _opened(value: Stored | None) -> _Account:
    if value is None:
        return _Account()
    if isinstance(value, String):
        return _account_for(1, len(value))
    if type(value) is ModuleValue:
        return _account_for(1, sum(map(len, value.chunks)))
    return _account_for(len(value), may_measure=True)


def _measured_steps(value: Collection | Packed) -> int:
    return len(value) * ELEMENT_STEPS + sum(_PART_STEPS + len(part) for part in _strings_of(value))


def _strings_of(value: Collection | Packed) -> Iterable[bytes]:
    whole = unpacked(value) if isinstance(value, Packed) else value
    if isinstance(whole, Stream):  # its digest has whole nodes
        return (part for _, fields in whole.entries(0, whole.last_id) for part in fields)
    return whole.digest_parts()

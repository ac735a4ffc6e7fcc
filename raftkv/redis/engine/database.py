"""The keyspace of the Redis machine: numbered databases that share one running time.

A database has four parts:

    values       key -> value
    expires      key -> deadline, for keys that expire (deadlines.py)
    deadlines    the pairs (deadline, key) in order, to find the next one (types/order.py)
    protected    the keys that are never evicted. A key stays so while it exists, whatever value it gets

The time comes from the log: a key is gone if the last applied entry has reached its deadline. Each entry first
removes keys whose deadline has passed, and then runs its commands. It removes SWEEP_KEYS_MAX keys at most. Otherwise a
million keys with the same deadline would stop the member. If some are left, `overdue` is true, and only then does a
look-up compare times. Which keys are removed depends on deadlines and keys alone.

Fields of hashes and members of sets expire by the same rules, and both are called fields here. `expiring` finds the
next ones (member_expiry.py), an entry removes SWEEP_FIELDS_MAX at most, and `overdue` is true if some are left.
A key is gone, too, when all its fields have expired.

Time stands still for the keys that a transaction across groups has locked (`time_of`). They count as overdue, but
expire only when they are unlocked.

Rules for command handlers:

- A command that only reads uses `peek`. A command that writes uses `fetch`, which also removes an overdue key.
- Only a collection from `fetch` may be changed in place. After the change, call `touch` or a variant.
- `fetch` and `fetch_as` unpack a small collection for good (packed.py), and `peek` unpacks a copy. Prefer the variants.
- A hash or a set from `fetch` may have expired fields. Call `remove_expired` with the fields that the command names, or
  `remove_expired_members` if it may use any member of a set.

Sometimes others must hear of changes: the key index, a running snapshot (`old_contents`, see snapshot.py),
`lost_watches`, awaited keys (serving.py), keys that clients have cached (`Keyspace.tracked`), clients that listen to
notifications (`Keyspace.notifier`), a move to another group (`changed`), reads across groups (`unchanged_since`), views
(`on_change`), and look-ups while keys are overdue. The flag `has_observers` is true if there is any of these. So a
command usually tests one flag only. While a snapshot lists the keys, an `Overlay` takes the place of the dict of values
(overlay.py). A large database has tables (tables.py), and needs no index and no overlay.

Watched keys (watches.py) do not set the flag, so that they slow down no other key. Code that skips `touch` must also
test `key in watched`.
"""

from collections import OrderedDict
from collections.abc import Callable, Container, Iterable, Iterator, Mapping, MutableMapping, Sequence
from contextlib import contextmanager
from random import Random
from typing import Any, Final, cast

from raftkv.commands.command import WRITE
from raftkv.commands.keys import slots_of_keys
from raftkv.commands.refusals import CROSS_SLOT, WRONG_TYPE, Refused, across_groups, needs_whole
from raftkv.commands.replies import LazyItems, Reply, printable
from raftkv.commands.slots import DatabaseOwner
from raftkv.machine.interface import Context
from raftkv.machine.meter import Meter
from raftkv.machine.provisional_watches import LocalWatch
from raftkv.machine.script_writes import ScriptWrites
from raftkv.machine.subscribers import SubscriberTable
from raftkv.redis.engine import lazy_free, tables
from raftkv.redis.engine.catalog import EMPTY_CATALOG, Catalog
from raftkv.redis.engine.deadlines import (
    ABSOLUTE_DATES_END_MS,
    RELATIVE_MS_MIN,
    Dates,
    Now,
    absolute_at,
    count_absolute,
    date_of,
    first_names,
    is_absolute,
)
from raftkv.redis.engine.deliveries import Deliveries
from raftkv.redis.engine.key_index import INDEX_BYTES, KeyIndex
from raftkv.redis.engine.key_use import KeyUse
from raftkv.redis.engine.lazy_free import free_some, free_values_later, not_shared
from raftkv.redis.engine.limits import (
    CHANGES_PER_UNIT,
    ENTRY_COST_MAX,
    FIELDS_COPIED_PER_UNIT,
    HALT_UNITS,
    Budget,
    Stop,
    admitted_budgets,
    unlimited,
)
from raftkv.redis.engine.locks import KeySet, Locks
from raftkv.redis.engine.member_expiry import ExpiryQueue
from raftkv.redis.engine.notifier import NAMED_FIELDS_MAX, Notifier, StreamSetting
from raftkv.redis.engine.old_contents import OldContents
from raftkv.redis.engine.overlay import Overlay, with_frozen_view
from raftkv.redis.engine.packed import packed, unpacked
from raftkv.redis.engine.reach import Reach
from raftkv.redis.engine.script_store import ScriptStore
from raftkv.redis.engine.sizes import block_bytes
from raftkv.redis.engine.tables import HashTable, deadline_bytes, entry_bytes, free_mapping_later, string_bytes
from raftkv.redis.engine.thresholds import Thresholds, capped
from raftkv.redis.engine.values import Collection, Packed, Stored, Value, is_same, type_name
from raftkv.redis.engine.versions import (
    ABSOLUTE_DEADLINES_SINCE,
    CAPPED_THRESHOLDS_SINCE,
    CROSS_SLOT_SINCE,
    DEFER_SINCE,
    MOVES_AT_LIMIT_SINCE,
    NEWEST,
    OPTIONS_0_3_SINCE,
    REDIS_8_REPLIES_SINCE,
    ROUNDS_SINCE,
    UNDO_SINCE,
)
from raftkv.redis.engine.watches import Watches
from raftkv.redis.observers import KeyObservers
from raftkv.redis.types.dict_collection import DictCollection
from raftkv.redis.types.expiring import Expiring
from raftkv.redis.types.hash.expiring import ExpiringHash
from raftkv.redis.types.hash.value import Hash
from raftkv.redis.types.order import PAIR_BYTES, Order
from raftkv.redis.types.registry import Registry
from raftkv.redis.types.set.expiring import ExpiringSet
from raftkv.redis.types.set.value import Set
from raftkv.redis.types.string.rope import Rope

_Locked = tuple[list[bytes], list[bytes]]
"""The keys that were passed over: those with a relative deadline, and those with an absolute one."""

_CONTENTS: Final = (
    "values",
    "expires",
    "deadlines",
    "deadline_sum_ms",
    "overdue",
    "index",
    "old_contents",
    "expiring",
    "protected",
)
"""The attributes of a `Database` that SWAPDB exchanges."""

SWEEP_KEYS_MAX: Final = 1000
"""One entry removes at most this many overdue keys: about a millisecond of work."""

SWEEP_FIELDS_MAX: Final = 1000
"""The same for expired fields. A key whose fields have all expired goes as a whole."""

MERGE_KEYS_MAX: Final = 1000
"""One entry merges at most this many changes from overlays into their dicts: less than a millisecond of work."""


class Keyspace:
    """All databases of one machine, and the times.

    registry: the data types and commands of the machine.
    log_time_ms: running time of the last applied entry. It decides whether a key exists.
    clock_ms: running time now, for replies with a remaining time. It is never below `log_time_ms`.
    date_ahead_ms: date minus running time. It converts dates into running times and back, and rarely changes.
    date_lag_ms: how far a date that is converted so lags behind the present (`replica/log_time.py`).
    dates: the date of the last applied entry. It decides whether a key with an absolute deadline exists.
    is_scripting: whether a script is running that all members run, or would run if it wrote. Also true in the writes of
        extensions, and in the reads of a transaction that all members execute.
    script_steps: the steps of all scripts of this entry or read round. Not all members run those that only read.
    has_field_deadlines: whether a field has ever had a deadline. Until then, entries do not look for expired fields.
    is_merging: whether a database has an overlay that may be merged into its dict.
    ready: (number of the database, key) for each awaited key that has got another value (`Database.awaited`), in order.
    tracked: keys whose changes are reported (`Changes.report_changes`), or None. Set it with `track`. It is not a
        part of the state.
    notifier: publishes what happens to keys, or None while nobody listens and no stream records it. Set it with
        `notify`. It is not a part of the state.
    removal_notifier: takes its place while only expired and evicted keys are wanted, so that writes are not observed.
    extension_settings: those that CONFIG SET has changed. Each change makes a new dict.
    stream_setting: which events a stream records. Call `on_stream_setting` when it has changed.
    group, elsewhere, stream_database: with several groups, the number of this one; database -> its group, if that is
        another one; and where the stream of changes is. They follow from raftkv's own state (`sharding/entries.py`).
    cluster_version: a version that is in force in all groups. It follows from the same state.
    sharded: database -> who has its slots, if it is sharded. It follows from the same state.
    locks, write_locks: the keys of prepared transactions, and of those among them that write. They do, too.
    stopped_clocks: prepared round or read -> its keys, and the running time when it locked them. The same holds.
    prepared_writes: prepared transaction that writes -> its `KeySet.database`. The same holds.
    catalog_copies: see `sharding/catalog_copies.py`.
    query_view: executes QUERYVIEW. It belongs to the machine, and is None unless an extension has views.
    finished_scripts: the scripts that this member has seen finish, or has found in a snapshot, by SHA-1 and oldest
        first (`replica/undo_limits.py`). They differ between members, so no entry's result may depend on them.
    is_committing: whether the commands of a prepared round are being executed.
    is_stream_new: whether `notify-stream` has changed since the dry run of the running transaction.
    missed_keys: on copies, the undeclared keys that commands would have reached in their own group. Otherwise None.
    read_index, asked_ms: the last applied entry, while reads are answered; and see `redis/last_change.py`.
    with_hidden: the databases, and then the hidden one, which has the keys of a move (`sharding/moves/hidden_keys.py`).
    entry: the entry that is being executed, or None while reads are answered.
    budget: how much work the commands may still do.
    entry_budget: the same for the whole entry, also while a transaction or a script has a budget of its own.
    attempts, undone_attempt: the number of this entry's last attempt, and of the one to refuse (`redis/undoing.py`).
    message_places: (attempt, position in `Context.published`) for each message of a script or an extension.
    script_keys: (number of the database, key) that the running script has used lately (`costs.counting_small`).
    script_pattern: the glob pattern that the running script has matched last, or b"". None: no script is running.
    script_seed: the seed for random numbers of the last script in this entry. Each script has another one.
    script_time_us: the first microsecond that a script may still get (`scripting/clock.py`).
    scripts: the scripts and function libraries that clients have loaded.
    subscribers, live_subscribers: see `machine/subscribers.py`. The live table is not a part of the state.
    use: when or how often keys were used on this member. None: the eviction policy does not ask. It is not a part of
        the state.
    meter: counts what the commands do. It is not a part of the state.
    host: runs scripts. It belongs to the machine and is not a part of the state (redis/scripting/host.py).
    reading_budget: the same for reads inside an entry. Only the member that sends the reply executes these reads, so
        they must not use up what the writes may spend.
    """

    __slots__ = (
        "_capped_thresholds",
        "_entry_index",
        "_frozen",
        "_frozen_max",
        "_pinned_random",
        "_reading_random",
        "asked_ms",
        "attempts",
        "bounded_budgets",
        "budget",
        "catalog_copies",
        "clock_ms",
        "cluster_version",
        "configured_thresholds",
        "databases",
        "date_ahead_ms",
        "date_lag_ms",
        "dates",
        "deliveries",
        "elsewhere",
        "entry",
        "entry_budget",
        "extension_settings",
        "finished_scripts",
        "group",
        "has_field_deadlines",
        "host",
        "is_committing",
        "is_merging",
        "is_scripting",
        "is_stream_new",
        "live_subscribers",
        "locks",
        "log_time_ms",
        "message_places",
        "meter",
        "missed_keys",
        "notifier",
        "observers",
        "on_stream_setting",
        "prepared_writes",
        "query_view",
        "read_index",
        "reading_budget",
        "ready",
        "registry",
        "removal_notifier",
        "script_keys",
        "script_pattern",
        "script_seed",
        "script_steps",
        "script_time_us",
        "script_writes",
        "scripts",
        "sharded",
        "stopped_clocks",
        "stream_database",
        "stream_setting",
        "subscribers",
        "thresholds",
        "tracked",
        "undone_attempt",
        "use",
        "watches",
        "with_hidden",
        "write_locks",
    )

    def __init__(self, databases: int, registry: Registry) -> None:
        self.registry = registry
        self.log_time_ms = 0
        self.clock_ms = 0
        self.date_ahead_ms = self.date_lag_ms = 0
        self.dates = Dates()
        self.cluster_version = NEWEST
        self.has_field_deadlines = False
        self.is_merging = False
        self.ready: OrderedDict[tuple[int, bytes], None] = OrderedDict()
        self.tracked: Container[bytes] | None = None
        self.script_writes = ScriptWrites()
        self.finished_scripts: dict[bytes, None] = {}
        self.notifier: Notifier | None = None
        self.removal_notifier: Notifier | None = None
        self.stream_setting = StreamSetting()
        self.extension_settings: dict[str, int] = {}
        self.group, self.stream_database = 1, 0
        self.elsewhere: Mapping[int, int] = {}
        self.sharded: Mapping[int, DatabaseOwner] = {}
        self.locks, self.write_locks = Locks(), Locks()
        self.stopped_clocks: dict[int, tuple[Locks, int]] = {}
        self.prepared_writes: dict[int, int] = {}
        self.catalog_copies: dict[int, Catalog] = {}
        self.query_view: Handler | None = None
        self.is_committing = self.is_stream_new = False
        self.missed_keys: list[bytes] | None = None
        self.read_index = self.asked_ms = 0
        self.on_stream_setting: Callable[[], None] = lambda: None
        self._frozen: dict[int, Collection] = {}
        """Collections that have a frozen copy, by their ids. They may keep changes aside."""

        self._frozen_max = 0
        """With more of them, the discarded ones are dropped. A script could pile them up before the next entry."""

        self.thresholds = self.configured_thresholds = self._capped_thresholds = Thresholds()
        """Commands use `thresholds`. They follow from the configured ones, which are part of the state."""

        self.scripts = ScriptStore()
        self.subscribers, self.live_subscribers = SubscriberTable(), SubscriberTable()
        self.host: Any = None
        self.use: KeyUse | None = None
        self.meter = Meter()
        self.observers: KeyObservers | None = None
        self.script_keys: set[tuple[int, bytes]] = set()
        self.script_pattern: bytes | None = None
        self.script_seed = 0
        self.script_time_us = 0
        self.script_steps = 0
        self.is_scripting = False
        self.attempts = self.undone_attempt = 0
        self.message_places: list[tuple[int, int]] = []
        self._pinned_random: Random | None = None
        self._reading_random = Random(0)
        self.entry: Context | None = None
        self._entry_index: int | None = None
        self.budget = self.entry_budget = self.reading_budget = Budget()
        self.bounded_budgets = admitted_budgets(is_bounded=True)
        """For the next transaction. Most spend nothing, so these are replaced only after one that did."""

        self.watches = Watches(databases)
        self.deliveries = Deliveries()
        self.databases = [Database(self, number) for number in range(databases)]
        self.with_hidden = [*self.databases, HiddenDatabase(self, databases)]

    @property
    def hidden(self) -> Database:
        return self.with_hidden[-1]

    @property
    def date_ms(self) -> int:
        """The present, as Unix time."""
        return self.clock_ms + self.date_ahead_ms + self.date_lag_ms

    @property
    def now(self) -> Now:
        """The moment of the last applied entry."""
        return Now(self.log_time_ms, self.dates.ahead_ms)

    def has_reached(self, deadline_ms: int) -> bool:
        """Like `Now.has_reached`, but faster."""
        if deadline_ms < RELATIVE_MS_MIN:
            return date_of(deadline_ms, 0) <= self.log_time_ms + self.dates.ahead_ms
        return deadline_ms <= self.log_time_ms

    def time_left_ms(self, deadline_ms: int) -> int:
        return (self.now.running_ms(deadline_ms) if deadline_ms < RELATIVE_MS_MIN else deadline_ms) - self.clock_ms

    def deadline_at(self, date_ms: int) -> int:
        """Return the deadline to store for a Unix time."""
        is_in_force = self.cluster_version >= ABSOLUTE_DEADLINES_SINCE and self.version >= ABSOLUTE_DEADLINES_SINCE
        if is_in_force and 0 <= date_ms < ABSOLUTE_DATES_END_MS:
            return absolute_at(date_ms)
        return date_ms - self.date_ahead_ms

    @property
    def version(self) -> int:
        """The version of the machine that the present entry follows. Reads have no entry, and follow the newest."""
        return NEWEST if self.entry is None else self.entry.version

    @property
    def is_first_version(self) -> bool:
        """Whether the present entry must do what it did in version 1 of the machine."""
        return self.entry is not None and self.entry.version == 1

    @property
    def has_0_3_options(self) -> bool:
        """Whether the present entry knows the options that raftkv 0.3.0 added. If not, they are syntax errors."""
        return not self.is_before(OPTIONS_0_3_SINCE)

    @property
    def admits_moves(self) -> bool:
        """Whether this entry lets commands run that only move elements, although memory is full."""
        return self.entry is not None and self.entry.has_automatic_limit and not self.is_before(MOVES_AT_LIMIT_SINCE)

    @property
    def can_undo(self) -> bool:
        """Whether a command that meets a limit ends with nothing written. In a commit, it is too late for that."""
        entry = self.entry
        return not self.is_committing and (entry is None or (entry.can_undo and entry.version >= UNDO_SINCE))

    def require_in_all_groups(self, version: int) -> None:
        """Raise Refused while another group may be unable to take what a command of this version stores."""
        if self.cluster_version < version:
            raise Refused(f"ERR this needs version {version} of the machine in all shards; it was not carried out")

    def is_before(self, version: int) -> bool:
        """Whether the present entry must do what it did before this version of the machine. Reads have no entry, and
        always do what is new."""
        return self.entry is not None and self.entry.version < version

    def database_here(self, number: int) -> Database:
        """Return a database that a command names. Raises Refused unless this group has it whole."""
        if number in self.sharded:
            raise Refused(needs_whole(number), is_limit=True)
        if number in self.elsewhere:
            raise Refused(across_groups([self.group, self.elsewhere[number]]), is_limit=True)
        return self.databases[number]

    def database_beside(self, db: Database, number: int) -> Database:
        """Like `database_here`, for a command that uses `db`, too."""
        if number == db.number:
            return db
        if db.number in self.sharded:
            raise Refused(needs_whole(db.number), is_limit=True)
        return self.database_here(number)

    def is_locked(self, used: KeySet) -> bool:
        return self.locks.overlap(used, self.sharded)

    def reach_of(self, number: int, keys: list[bytes]) -> Reach | None:
        """Return what a command with these keys may use. None: the database is whole. Raises Refused."""
        if number not in self.sharded:
            return None
        if self.is_before(CROSS_SLOT_SINCE) and len(slots_of_keys(keys)) > 1:
            raise Refused(CROSS_SLOT)
        return Reach(self.sharded[number], self.group, keys, self.missed_keys)

    def configure_thresholds(self, thresholds: Thresholds) -> None:
        self.configured_thresholds, self._capped_thresholds = thresholds, capped(thresholds)
        self._choose_thresholds()

    def _choose_thresholds(self) -> None:
        is_uncapped = self.is_before(CAPPED_THRESHOLDS_SINCE)
        self.thresholds = self.configured_thresholds if is_uncapped else self._capped_thresholds

    def advance(self, entry: Context) -> None:
        """Begin an entry: set the log time, and remove some of the keys and fields whose deadline has passed."""
        # One entry may come in several parts. A machine around this one may read in between, even on one member alone.
        if entry.index != self._entry_index or (self.entry is None and entry.version < UNDO_SINCE):
            self._entry_index = entry.index
            self.budget = self.entry_budget = unlimited() if entry.version == 1 else Budget()
            if entry.version >= DEFER_SINCE:
                self.budget.defer_after = ENTRY_COST_MAX
            self.reading_budget = Budget()
            self.script_seed = entry.seed
            self.script_steps = self.attempts = 0
            self.undone_attempt = 0 if entry.undone is None else entry.undone.attempt
            self.message_places = []
        elif self.entry is None:
            self.budget = self.entry_budget
        self.entry = entry
        if self._capped_thresholds is not self.configured_thresholds:
            self._choose_thresholds()
        now_ms = self.log_time_ms = self.clock_ms = max(entry.time_ms, self.log_time_ms)
        ahead_ms = entry.date_ms - entry.time_ms
        self.date_ahead_ms, self.date_lag_ms = ahead_ms - entry.date_lag_ms, entry.date_lag_ms
        if ahead_ms != self.dates.ahead_ms and entry.version >= ABSOLUTE_DEADLINES_SINCE:
            self.dates = self.dates.corrected(ahead_ms, [time_ms for _, time_ms in self.stopped_clocks.values()])
        if lazy_free.waiting:
            free_some()
        if self.is_merging:
            self.merge()
        if self._frozen:
            self.merge_frozen()
        if self.watches.count:
            self.watches.end(now_ms)
        budget = SWEEP_KEYS_MAX
        for database in self.databases:
            if database.values or database.overdue:
                if len(database.values) > tables.DICT_KEYS_MAX and type(database.values) is not HashTable:
                    database.use_tables()
                if database.overdue or (database.expires and database.deadlines.pairs(0, 1)[0][0] <= now_ms):
                    budget = database.sweep(budget)
        if self.has_field_deadlines:
            budget = SWEEP_FIELDS_MAX
            for database in self.databases:
                if database.expiring.count or database.overdue:
                    budget = database.sweep_fields(budget)

    def contain(self, argv: list[bytes], error: Exception) -> Reply:
        """Return the reply to a command that raised an exception. Call this in the `except` block around that command.

        Raises `error` again if a read has raised it unexpectedly: the caller then replies an error
        (`replica/reads.py`). See also `Context.contain`.
        """
        if isinstance(error, Refused):
            if error.is_limit and self._runs_everywhere(argv):
                self.stop_transaction(Stop.of(printable(argv[0].upper()), error.reply))
            return error.reply
        if self.entry is None:
            raise error
        return self.entry.contain(argv, error)

    def _runs_everywhere(self, argv: list[bytes]) -> bool:
        spec = self.registry.commands.get(argv[0].lower())
        return spec is not None and spec.kind is WRITE

    def stop_transaction(self, stop: Stop) -> None:
        """Note that a command which all members execute has met a limit. This concerns only a transaction in an entry,
        and not while it runs a script, which may catch the error."""
        budget = self.budget
        if self.entry is not None and budget.script_steps is not None and budget.stop is None:
            budget.stop = stop
            if self.can_undo:
                budget.units += HALT_UNITS + 1

    def track(self, keys: Container[bytes] | None) -> None:
        """Report changes of these keys from now on, whatever database they are in. None: report nothing."""
        self.tracked = keys
        for database in self.databases:
            database.update_has_observers()

    def notify(self, notifier: Notifier | None) -> None:
        """Publish what happens to keys from now on. None: publish nothing."""
        self.notifier = notifier
        for database in self.databases:
            database.update_has_observers()

    def merge(self) -> None:
        """Merge some changes from the overlays into their dicts."""
        budget = MERGE_KEYS_MAX
        for database in self.with_hidden:
            budget = database.merge(budget)
        self.is_merging = any(isinstance(database.values, Overlay) for database in self.with_hidden)

    def frozen_copy[C: Collection](self, collection: C) -> C:
        """Return a copy for reading only. It stays the same while commands change `collection`.

        The copy costs next to nothing, even for a large collection. Drop it after reading: while it exists, changes of
        the collection are kept aside, which costs time and memory.
        """
        self.merge_later(collection)
        return collection.frozen_copy()

    def merge_later(self, collection: Collection) -> None:
        """Let the next entries merge the changes that a collection keeps aside."""
        self._frozen[id(collection)] = collection
        if len(self._frozen) > self._frozen_max:
            for discarded in not_shared(self._frozen.values()):
                del self._frozen[id(discarded)]
            self._frozen_max = len(self._frozen) * 5 // 4

    def lazy_items[C: Collection](
        self, collection: C, take: Callable[[C], Iterable[Any]], *, is_read: bool = True
    ) -> LazyItems:
        """Return a lazy reply with one item for each member of `collection` as it is now. `take` gets a frozen copy and
        returns the items. Raises Refused if this is too much work for a read."""
        if is_read and self.is_scripting:  # the changes aside differ between members
            self.spend_on_reply(len(collection) // FIELDS_COPIED_PER_UNIT)
        elif is_read:
            self.spend_on_reply(collection.changes_aside() // CHANGES_PER_UNIT)
        frozen_copy = self.frozen_copy(collection)
        return LazyItems(len(frozen_copy), lambda: take(frozen_copy))

    def spend_on_reply(self, units: int) -> None:
        """Count the work for a long reply to a read. Raises Refused.

        Only the member that replies does this work, so writes in the same entry do not pay for it. A script pays for
        each member that it gets. All members count the reads of a transaction (`redis/transaction_reads.py`).
        """
        if not self.is_scripting:
            self.reply_budget.spend(units)
        elif self.budget.replies is not None:
            self.budget.replies.add(units)

    @property
    def reply_budget(self) -> Budget:
        budget = self.budget if self.entry is None else self.reading_budget
        return budget.replies or budget

    def spend_on_read(self, units: int) -> None:
        """Like `spend_on_reply`, for work that a script has to pay for, too."""
        if self.is_scripting:
            self.budget.spend(units)
        self.spend_on_reply(units)

    def merge_frozen(self) -> None:
        """Merge some of the changes that were kept aside for frozen copies. Call this only between two entries."""
        for number, collection in list(self._frozen.items()):
            if collection.merge_changes(MERGE_KEYS_MAX):
                del self._frozen[number]
        self._frozen_max = len(self._frozen)

    def next_deadline_ms(self) -> int | None:
        """Return the running time of the earliest deadline of any key or field. It is past if overdue ones are left."""
        firsts = [first for d in self.databases if d.expires and (first := d.first_deadline_ms()) is not None]
        if self.has_field_deadlines:
            firsts += [found[0] for d in self.databases if d.expiring.count and (found := d.next_expiring(([], [])))]
        return min(firsts, default=None)

    @property
    def entry_random(self) -> Random:
        """The random generator for commands that change the state. It gives the same numbers on every member."""
        assert self.entry is not None
        return self._pinned_random or self.entry.random

    def pin_random(self, seed: int | None) -> None:
        """Let `entry_random` follow this seed (`redis/pinning.py`). None: that of the entry again."""
        self._pinned_random = None if seed is None else Random(seed)

    def read_random(self) -> Random:
        """Return the random generator for commands that only read. It is kept, because creating a generator takes ten
        times as long as drawing a member. A script may store what it has read, so it needs the entry's generator."""
        return self.entry_random if self.is_scripting and self.entry is not None else self._reading_random


class Database:
    """One numbered database. Handlers may read `values` and `expires`. To change them they must use the methods. The
    one exception is the fast path of SET, which has its own copy of `replace`."""

    __slots__ = (
        "awaited",
        "catalog",
        "changed",
        "deadline_sum_ms",
        "deadlines",
        "expires",
        "expiring",
        "has_observers",
        "index",
        "keyspace",
        "lost_watches",
        "number",
        "old_contents",
        "on_change",
        "on_handover",
        "overdue",
        "protected",
        "unchanged_since",
        "values",
        "watched",
    )

    def __init__(self, keyspace: Keyspace, number: int) -> None:
        self.keyspace = keyspace
        self.number = number
        self.watched = keyspace.watches.tables[number] if number < len(keyspace.watches.tables) else OrderedDict()
        self.lost_watches: dict[bytes, set[LocalWatch]] = {}
        """A key leaves when it changes (`redis/provisional_watches.py`). This is no part of the state."""

        self.awaited: dict[bytes, bool] = {}
        """Keys that clients wait for. It has keys only while an entry is executed that may serve these clients
        (serving.py)."""

        self._reset()

    def clear(self) -> None:
        self.keyspace.deliveries.purge_all(self.number)
        for key in self.watched:
            if key in self.values:
                self.touch(key)
        self._spoil_lost_watches(self)
        for key in self.awaited:
            if self._ends_waiting(key):
                self.serve_waiting(key)
        self._report_all()
        if self.old_contents is None:  # otherwise a snapshot still needs them
            self._free_contents()
        self._reset()

    def _free_contents(self) -> None:
        free_mapping_later(self.values)
        free_mapping_later(self.expires)

    def _reset(self) -> None:
        """Begin with empty contents."""
        self.values: MutableMapping[bytes, Stored] = {}
        self.expires: MutableMapping[bytes, int] = {}
        self.deadlines, self.deadline_sum_ms = Order(), 0
        self.expiring = ExpiryQueue()
        self.protected = Set(is_compact=False)
        self.catalog = EMPTY_CATALOG
        self.on_change: Callable[[bytes], None] | None = None
        self.on_handover: Callable[[list[bytes]], None] | None = None
        self.overdue = False
        self.index: KeyIndex | None = None
        self.old_contents: OldContents | None = None
        self.changed: MutableMapping[bytes, None] | None = None
        """See `note_changes`. It is no part of the state."""

        self.unchanged_since: dict[bytes, int] = {}
        """Key -> an entry after which it has not changed (`redis/last_change.py`). It is no part of the state."""

        self.update_has_observers()

    def use_tables(self) -> None:
        """Replace the dicts. A running snapshot goes on with them: it only reads keys that have not changed since."""
        values, expires = HashTable(self.values.items(), copies_strings=True), HashTable(self.expires.items())
        self.values, self.expires, self.index = values, expires, None
        self.update_has_observers()

    def swap_with(self, other: Database) -> None:
        """Exchange the contents with another database. The objects themselves stay, because a loop over a batch may
        hold one of them. A watch belongs to the number of a database: it then watches the key that is there after the
        exchange."""
        if self is other:
            return
        self._report_all()
        self._spoil_lost_watches(self, other)
        other._spoil_lost_watches(self, other)
        for key in (*self.watched, *other.watched):
            mine, theirs = self.fetch_stored(key), other.fetch_stored(key)
            if mine is not None or theirs is not None:
                self.touch(key)
                other.touch(key)
        self.keyspace.deliveries.purge_all(self.number)
        self.keyspace.deliveries.purge_all(other.number)
        self.exchange(other)
        self.catalog, other.catalog = other.catalog, self.catalog

    def exchange(self, other: Database) -> None:
        """Like `swap_with`, but no key counts as changed, and the catalogs stay."""
        self.on_change = other.on_change = self.on_handover = other.on_handover = None
        self.changed = other.changed = None
        self.unchanged_since, other.unchanged_since = {}, {}
        for slot in _CONTENTS:
            mine, theirs = getattr(self, slot), getattr(other, slot)
            setattr(self, slot, theirs)
            setattr(other, slot, mine)
        for database in (self, other):
            database.update_has_observers()
            for key in database.awaited:
                if key in database.values:
                    database.serve_waiting(key)

    # Keys

    def peek(self, key: bytes) -> Value | None:
        """Return the value, or None. This does not change the state."""
        value = self._peek_at_overdue(key) if self.overdue else self.values.get(key)
        return unpacked(value) if isinstance(value, Packed) else value

    def peek_stored(self, key: bytes) -> Stored | None:
        """Like `peek`, but a packed value stays packed."""
        if self.overdue:
            return self._peek_at_overdue(key)
        return self.values.get(key)

    def _peek_at_overdue(self, key: bytes) -> Stored | None:
        if self.is_due(key):
            return None
        value = self.values.get(key)
        if isinstance(value, Expiring) and (expired := value.count_expired(now := self.now_of(key))):
            return value.living(now, expired, self.keyspace.spend_on_read)
        return value

    def fetch(self, key: bytes) -> Value | None:
        """Return the value, or None. For commands that write: an overdue key is removed."""
        value = self.fetch_stored(key) if self.has_observers else self.values.get(key)
        return self._unpack(key, value) if isinstance(value, Packed) else value

    def fetch_stored(self, key: bytes) -> Stored | None:
        """Like `fetch`, but a packed value stays packed."""
        if self.has_observers:
            self._preserve(key)
            if self.overdue and self.is_due(key):
                self._remove_overdue(key)
                return None
        return self.values.get(key)

    def peek_as[C: Collection](self, key: bytes, kind: type[C]) -> C | None:
        """Like `peek_stored`, but raise Refused if the key holds another type. A packed value counts as a `kind`."""
        value: Any = self._peek_at_overdue(key) if self.overdue else self.values.get(key)
        if type(value) is kind or value is None or type(value) is kind.packed_form:
            return value  # type: ignore[no-any-return]
        return _as(value, kind)

    def fetch_as[C: Collection](self, key: bytes, kind: type[C]) -> C | None:
        """Like `fetch`, but raise Refused if the key holds another type."""
        value: Any = self.fetch_stored(key) if self.has_observers else self.values.get(key)
        if type(value) is kind or value is None:
            return value
        return _as(self._unpack(key, value) if type(value) is kind.packed_form else value, kind)

    def fetch_to_remove[C: Collection](self, key: bytes, kind: type[C]) -> C | None:
        """Like `fetch_as`, but a packed value stays packed. For a write that removes members, or only reads them.
        A later `fetch_to_add` of the same key may replace the result."""
        value: Any = self.fetch_stored(key) if self.has_observers else self.values.get(key)
        if type(value) is kind or value is None or type(value) is kind.packed_form:
            return value  # type: ignore[no-any-return]
        return _as(value, kind)

    def fetch_to_add[C: Collection](self, key: bytes, kind: type[C], added: list[bytes]) -> C:
        """Like `fetch_to_remove`, but the result has room for the elements that may be `added`. For a sorted set, these
        are only the names. A missing key gives an empty collection, which is not stored yet."""
        value: Any = self.fetch_stored(key) if self.has_observers else self.values.get(key)
        if value is None:
            value = kind.packed_form and kind.packed_form()
            return value if value is not None and value.has_room(added) else kind()
        if type(value) is kind or (type(value) is kind.packed_form and value.has_room(added)):
            return value  # type: ignore[no-any-return]
        return _as(self._unpack(key, value) if type(value) is kind.packed_form else value, kind)

    def _unpack(self, key: bytes, value: Packed) -> Collection:
        collection = self.values[key] = unpacked(value)
        return collection

    def pack(self, key: bytes) -> None:
        """Pack a collection that the command has finished changing, if it fits."""
        self.values[key] = packed(self.values[key])

    def size_bytes(self, key: bytes, samples: int) -> int:
        """Estimate the memory that a key and its value take. 0: the key does not exist. `samples`: how many members of
        a collection to look at; 0 means all."""
        value = self.peek_stored(key)
        if value is None:
            return 0
        size = string_bytes(self.values, key) if isinstance(value, bytes) else value.size_bytes(samples)
        size += block_bytes(key) + entry_bytes(self.values.base if isinstance(self.values, Overlay) else self.values)
        if key in self.expires:
            size += entry_bytes(self.expires) + deadline_bytes(self.expires) + PAIR_BYTES
        return size

    def overhead(self) -> dict[str, int]:
        """Return how many bytes each table takes, without keys and values. The names are those of MEMORY STATS."""
        keys = self.values.base if isinstance(self.values, Overlay) else self.values
        each_deadline = deadline_bytes(self.expires) + PAIR_BYTES
        return {
            "overhead.hashtable.main": block_bytes(keys),
            "overhead.hashtable.expires": block_bytes(self.expires) + each_deadline * len(self.deadlines),
            "overhead.hashtable.slot-to-keys": 0 if self.index is None else INDEX_BYTES * len(keys),
        }

    def touch(self, key: bytes) -> None:
        """Note that a collection was changed in place. Call this after each such change, where Redis signals a modified
        key. Do not call it after `put`, `remove` and the methods for deadlines, which note their changes themselves."""
        if key in self.watched:
            self.keyspace.watches.note_change(self.watched, key)
        if not self.has_observers:
            return
        if self.lost_watches:
            self.lost_watches.pop(key, None)
        if self.awaited and self.awaited.get(key):
            self.serve_waiting(key)
        tracked, entry = self.keyspace.tracked, self.keyspace.entry
        if tracked is not None and entry is not None and key in tracked:
            entry.note_change(key)
        if (notifier := self.keyspace.notifier) is not None:
            notifier.touched.setdefault((self.number, key), []).append(type_name(self.values.get(key)))

    def tell(self, key: bytes, event: bytes, letter: str = "t", fields: Sequence[bytes] = ()) -> None:
        """Tell of an event that does not follow from the changes, such as a new consumer of a stream
        (`redis/notifications.py`). `letter`: the class of the event."""
        if (notifier := self.keyspace.notifier) is not None:
            notifier.told.append((letter, event, self.number, key, fields))

    def tell_removed(self, letter: str, event: bytes, key: bytes, fields: Sequence[bytes] = ()) -> None:
        """Tell that a key was removed, but not by the present command. `letter`: the class of the event."""
        if (entry := self.keyspace.entry) is not None:
            entry.removed.append(key)
        if (notifier := self.keyspace.notifier or self.keyspace.removal_notifier) is not None:
            notifier.on_removed((letter, event, self.number, key, fields))
            with self.keyspace.meter.contained("notifications"):
                notifier.publish(letter, event, self.number, key, fields)

    def tell_expired_at_once(self, key: bytes) -> None:
        """Tell that the present command gave a key a deadline in the past. A `Keyspace.notifier` sees that itself."""
        if (notifier := self.keyspace.removal_notifier) is not None:
            with self.keyspace.meter.contained("notifications"):
                notifier.publish("x", b"expired", self.number, key)

    def _report_all(self) -> None:
        """Report that any key may have changed."""
        if self.keyspace.tracked is not None and self.keyspace.entry is not None:
            self.keyspace.entry.note_change(None)

    def touch_or_remove(self, key: bytes, collection: Collection) -> None:
        """Call this after members were removed from a collection. It notes the change, and removes the key if the
        collection is empty."""
        if collection:
            self.touch(key)
        else:
            self.remove(key, is_drained=True)

    def put_or_touch(self, key: bytes, collection: Collection) -> None:
        """Call this after a collection from `fetch_to_add` was changed. It stores a new one, or notes the change."""
        if key not in self.values:
            self.put(key, collection)
        elif self.has_observers or key in self.watched:
            self.touch(key)

    def put(self, key: bytes, value: Stored) -> None:
        """Store a value and keep the key's deadline. Call `fetch` before, or set a deadline after."""
        if self.has_observers or key in self.watched:
            self.touch(key)
            return self.put_unnoticed(key, value)
        self.values[key] = value
        return None

    def put_unnoticed(self, key: bytes, value: Stored) -> None:
        """Like `put`, but the key does not count as changed for clients that watch it."""
        if self.has_observers:
            self._preserve(key)
            if self.overdue and key in self.protected.members and self.is_due(key):
                self.protected.discard(key)
            is_new = key not in self.values
            if is_new and self.index is not None:
                self.index.add(key)
            if self.awaited and (is_new or isinstance(value, Collection | Packed) or self._ends_waiting(key)):
                self.serve_waiting(key)
        self.values[key] = value

    def replace(self, key: bytes, value: Stored) -> None:
        """Store a value as a new key without a deadline."""
        self.put(key, value)
        if key in self.expires:
            self.persist(key)

    def put_expiring(self, key: bytes, value: bytes, deadline_ms: int) -> None:
        """Store a string with a deadline, like `put` and `expire_at`. SET with a TTL is frequent, so the ordinary case
        avoids both calls."""
        is_over = deadline_ms <= self.keyspace.log_time_ms and self.keyspace.has_reached(deadline_ms)
        if self.has_observers or key in self.watched or is_over:
            self.put(key, value)
            self.expire_at(key, deadline_ms)
            if is_over and self.keyspace.is_before(REDIS_8_REPLIES_SINCE):
                self.tell_expired_at_once(key)
        else:
            self.values[key] = value
            self._set_deadline(key, deadline_ms)

    def remove(self, key: bytes, *, is_drained: bool = False) -> bool:
        """Remove the key. Return whether it was there, overdue or not.

        is_drained: consumers have taken its last elements, which does not count as a purge (deliveries.py)."""
        if not is_drained:
            self.keyspace.deliveries.purge(self.number, key)
        if self.has_observers or key in self.watched:
            self._preserve(key)
            if key in self.values:
                if self.index is not None:
                    self.index.discard(key)
                self.touch(key)
                if self.awaited and self._ends_waiting(key):
                    self.serve_waiting(key)
        if self.values.pop(key, None) is None:
            return False
        if key in self.expires:
            self.persist(key)
        if key in self.protected.members:
            self.protected.discard(key)
        return True

    def set_protected(self, key: bytes, is_protected: bool) -> None:
        """Protect an existing key from eviction, or end that. The caller notes the change."""
        if is_protected:
            self.protected.put(key, None)
        else:
            self.protected.discard(key)

    def _remove_overdue(self, key: bytes) -> None:
        if self._has_expired(key):
            self._remove_expired_key(key)
        else:
            value = cast(Expiring, self.values[key])
            is_named = self.keyspace.notifier is not None and len(value) <= NAMED_FIELDS_MAX
            fields = sorted(value.deadlines, key=lambda each: (value.deadlines[each], each)) if is_named else []
            self.remove(key)
            self._tell_expired(key, value, fields, len(value))
            self.tell_removed("g", b"del", key)

    def _remove_expired_key(self, key: bytes) -> None:
        self.remove(key)
        self.keyspace.meter.expired_keys += 1
        self.tell_removed("x", b"expired", key)

    def is_due(self, key: bytes) -> bool:
        """Whether the key's deadline has passed in log time, or all its fields have expired."""
        if self._has_expired(key):
            return True
        value = self.values.get(key)
        return isinstance(value, Expiring) and value.all_expired(self.now_of(key))

    def _has_expired(self, key: bytes) -> bool:
        deadline_ms = self.expires.get(key)
        if deadline_ms is None or deadline_ms > self.time_of(key):
            return False
        return not is_absolute(deadline_ms) or self.now_of(key).has_reached(deadline_ms)

    def now_of(self, key: bytes) -> Now:
        """Return the moment that decides whether a key and its fields have expired."""
        time_ms, dates = self.time_of(key), self.keyspace.dates
        return Now(time_ms, dates.stopped.get(time_ms, dates.ahead_ms))

    def time_of(self, key: bytes) -> int:
        """Return the running time of `now_of`."""
        for locks, time_ms in self.keyspace.stopped_clocks.values():
            is_locked = locks.overlap(KeySet(self.number, [key]), self.keyspace.sharded)
            if is_locked and not self.keyspace.is_before(ROUNDS_SINCE):
                return time_ms
        return self.keyspace.log_time_ms

    def key_index(self) -> KeyIndex | HashTable[Stored]:
        """Return the index that SCAN and RANDOMKEY need. It is built at its first use, and each later change of the
        keys updates it."""
        if self.index is None:
            if type(self.values) is HashTable and not self.values.is_crowded:
                return self.values
            self.index = KeyIndex(self.values)
            self.has_observers = True
        return self.index

    @property
    def lists_keys_at_once(self) -> bool:
        """Whether `lazy_key_names` is impossible now, because some keys are overdue or a snapshot is running."""
        return self.overdue or self.old_contents is not None

    def lazy_key_names(self) -> LazyItems | None:
        """Return all keys as a lazy reply. Return None if this is impossible. The caller must then list the keys."""
        if self.lists_keys_at_once:
            return None
        if isinstance(self.values, Overlay) and not self.keyspace.is_scripting:
            self.keyspace.spend_on_reply(self.values.changes_aside() // CHANGES_PER_UNIT)
        self.values, names = with_frozen_view(self.values)
        self.keyspace.is_merging = True
        return LazyItems(len(names), lambda: names)

    def key_names(self) -> Iterator[bytes]:
        """Return all keys that the database has now, overdue ones too. Commands may change it meanwhile."""
        return iter(self.values.frozen_view() if type(self.values) is HashTable else list(self.values))

    def observe(
        self, on_change: Callable[[bytes], None] | None, on_handover: Callable[[list[bytes]], None] | None = None
    ) -> None:
        """Call `on_change` before a key may change, and `on_handover` with the keys that arrive from another group or
        leave for one. Both are dropped when all keys are replaced."""
        self.on_change, self.on_handover = on_change, on_handover
        self.update_has_observers()

    # Moves to another group

    @contextmanager
    def handover(self, keys: list[bytes]) -> Iterator[None]:
        """Report these keys together, as the only ones that arrive or leave in the block. Reporting each by itself
        would take longer than moving it."""
        on_change, on_handover = self.on_change, self.on_handover
        if on_handover is not None:
            on_handover(keys)
        self.observe(None)
        try:
            yield
        finally:
            self.observe(on_change, on_handover)

    def note_changes[Changed: MutableMapping[bytes, None] | None](self, changed: Changed) -> Changed:
        """From now on, put each key that may change into `changed`, and return that. If the whole contents are
        replaced, `Database.changed` becomes None instead."""
        self.changed = changed
        self.update_has_observers()
        return changed

    def forget_unchanged(self) -> None:
        self.unchanged_since = {}
        self.update_has_observers()

    def take_out(self, key: bytes) -> tuple[Stored, int | None] | None:
        """Remove a key, overdue or not, and return its value and deadline. It does not count as changed."""
        if (value := self.values.get(key)) is None:
            return None
        self._preserve(key, is_change=False)
        del self.values[key]
        self.protected.discard(key)
        if self.index is not None:
            self.index.discard(key)
        return value, self._pop_deadline(key)

    def put_in(self, key: bytes, value: Stored, deadline_ms: int | None) -> None:
        """The opposite of `take_out`, but the key is not protected again. If the deadline has passed, the next sweep
        removes the key."""
        self.put_unnoticed(key, value)
        self._pop_deadline(key)
        if deadline_ms is not None:
            self._set_deadline(key, deadline_ms)
        if isinstance(value, Expiring):
            self.note_deadlines(key)
        self._make_room(0)

    def take_all_out(self, keys: Iterable[bytes]) -> tuple[dict[bytes, Stored], dict[bytes, int]]:
        """Like `take_out` for each key, but faster. Return the values and the deadlines. No key may be protected."""
        values: dict[bytes, Stored] = {}
        deadlines_ms: dict[bytes, int] = {}
        pop_value, has_deadlines = self.values.pop, bool(self.expires)
        # Not `has_observers`: the leader of a move always has `changed`, which `take_out` ignores.
        observers = self.index, self.old_contents, self.on_change
        is_observed = bool(self.unchanged_since) or any(each is not None for each in observers)
        for key in keys:
            if is_observed:
                value, deadline_ms = self.take_out(key) or (None, None)
            else:
                value = pop_value(key, None)
                deadline_ms = self._pop_deadline(key) if has_deadlines else None
            if value is not None:
                values[key] = value
            if deadline_ms is not None:
                deadlines_ms[key] = deadline_ms
        return values, deadlines_ms

    def put_all_in(self, values: Mapping[bytes, Stored], deadlines_ms: Mapping[bytes, int]) -> None:
        """Like `put_in` for each key, but faster."""
        self._make_room(len(values))
        for key, value in values.items():
            is_plain = type(value) is bytes or isinstance(value, Packed)
            if is_plain and not self.has_observers and key not in self.expires:
                self.values[key] = value
            else:
                self.put_in(key, value, None)
        for key, deadline_ms in deadlines_ms.items():
            self._set_deadline(key, deadline_ms)

    def _make_room(self, more_keys: int) -> None:
        if len(self.values) + more_keys > tables.DICT_KEYS_MAX and type(self.values) is not HashTable:
            self.use_tables()

    # Watched keys

    def watch(self, key: bytes, extra_ms: int = 0) -> None:
        """Note changes of the key from now on, for a limited time."""
        self.fetch_stored(key)  # an overdue key is already gone for this client: its later removal is no change
        self.keyspace.watches.enter(self.watched, key, self.keyspace.log_time_ms + extra_ms)

    def unwatch(self, key: bytes, stamp: int) -> None:
        """End one watch of the key: see `Watches.leave`."""
        self.keyspace.watches.leave(self.watched, key, stamp)

    def _spoil_lost_watches(self, *replaced: Database) -> None:
        """All keys of these databases change. Unlike `touch`, this cannot influence the state."""
        for key in list(self.lost_watches):
            if any(key in each.values for each in replaced):
                del self.lost_watches[key]

    def is_unchanged(self, key: bytes, stamp: int) -> bool:
        """Whether the key has certainly not changed since `stamp`, the version at which somebody began to watch it."""
        watch = self.watched.get(key)
        return watch is not None and watch.changed <= stamp and is_same(self.peek_stored(key), self.values.get(key))

    # Awaited keys

    def begin_to_await(self, key: bytes, *, each_change: bool = False) -> None:
        """From now on, note in `Keyspace.ready` when the key comes into being or becomes another collection. With
        `each_change`, also when its collection changes."""
        self.awaited[key] = each_change or self.awaited.get(key, False)
        self.has_observers = True

    def serve_waiting(self, key: bytes) -> None:
        """After this command, look at the clients that wait for this key."""
        if key in self.awaited:
            self.keyspace.ready[self.number, key] = None

    def _ends_waiting(self, key: bytes) -> bool:
        """Whether clients that wait for the key must hear that its present value goes."""
        value = self.values.get(key)
        return isinstance(value, Collection) and value.ends_waiting

    def await_nothing(self) -> None:
        """Forget all awaited keys."""
        if self.awaited:
            self.awaited = {}
            self.update_has_observers()

    # Snapshots

    def load(
        self, values: MutableMapping[bytes, Stored], expires: MutableMapping[bytes, int], expiring: Iterable[bytes] = ()
    ) -> None:
        """Replace the contents by those of a snapshot.

        `expiring`: the keys whose fields have deadlines. Overdue keys and fields stay, because they are part of the
        state until an entry removes them."""
        self.clear()
        self.values, self.expires = values, expires
        if type(values) is HashTable and type(expires) is not HashTable:
            self.expires = HashTable(expires.items())
        self.deadline_sum_ms = sum(expires.values())
        self.deadlines = Order(expires)
        self.sweep(0)
        for key in expiring:
            self.note_deadlines(key)

    def begin_snapshot(self) -> tuple[MutableMapping[bytes, Stored], Iterable[bytes], OldContents]:
        """Begin to preserve old contents. Return all values, their keys, and an `OldContents`.

        From now on, the first change of a key puts its old value into the `OldContents`. The keys stay the same
        until `end_key_listing`. These objects belong to the contents and not to the number of the database:
        SWAPDB moves them to the other database, and after FLUSHDB only the snapshot has them.
        """
        values = self.values
        self.old_contents, self.has_observers = OldContents(), True
        if type(values) is HashTable:
            return values, values.frozen_view(), self.old_contents
        if isinstance(values, Overlay):
            if values.readers:  # a lazy reply with all keys is still being sent
                values = dict(values)
            else:
                values.merge(len(values.base) + len(values))
                values = values.base
        assert isinstance(values, dict)
        self.values = Overlay(values)
        self.values.readers = 1
        return values, values, self.old_contents

    def end_key_listing(self) -> None:
        """The snapshot has listed all keys. Changes may now go into the dict."""
        if isinstance(self.values, Overlay):
            self.values.readers = 0
            self.keyspace.is_merging = True

    def merge(self, budget: int) -> int:
        """Merge at most `budget` changes from the overlay into the dict. After the last one, the dict takes its place
        back. Return the rest of the budget."""
        values = self.values
        if isinstance(values, Overlay) and not values.readers:
            budget = values.merge(budget)
            if budget:
                self.values = values.base
        return budget

    def end_snapshot(self) -> None:
        """Stop preserving old contents."""
        self.old_contents = None
        self.end_key_listing()
        self.update_has_observers()

    def _preserve(self, key: bytes, *, is_change: bool = True) -> None:
        """The key may change. Preserve its old contents for a running snapshot, if this is their first change."""
        if self.changed is not None and is_change:
            self.changed[key] = None
        if self.on_change is not None:
            self.on_change(key)
        if self.unchanged_since:
            self.unchanged_since.pop(key, None)
        old_contents = self.old_contents
        if old_contents is None or key in old_contents.values or (value := self.values.get(key)) is None:
            return
        if type(value) is not bytes:
            value = self._unchanging(value)
        old_contents.keep(key, value, self.expires.get(key))

    def _unchanging(self, value: Stored) -> Stored:
        if isinstance(value, Packed | Rope):
            return value.copy()
        return self.keyspace.frozen_copy(value) if isinstance(value, Collection) else value

    def update_has_observers(self) -> None:
        """Set `has_observers` again after one of its reasons has come or gone."""
        self.has_observers = (
            self.index is not None
            or self.old_contents is not None
            or self.changed is not None
            or self.on_change is not None
            or self.overdue
            or self.keyspace.tracked is not None
            or self.keyspace.notifier is not None
            or bool(self.lost_watches or self.awaited or self.unchanged_since)
        )

    # Deadlines

    def expire_at(self, key: bytes, deadline_ms: int) -> None:
        """Set the deadline of an existing key. If it has already passed, remove the key."""
        if deadline_ms <= self.keyspace.log_time_ms and self.keyspace.has_reached(deadline_ms):
            self.remove(key)
            return
        if self.has_observers or key in self.watched:
            self._preserve(key)
            self.touch(key)
        self._set_deadline(key, deadline_ms)

    def _set_deadline(self, key: bytes, deadline_ms: int) -> None:
        before = self.expires.get(key)
        self.expires[key] = deadline_ms
        self.deadline_sum_ms += deadline_ms - (before or 0)
        if before is None:
            self.deadlines.put(deadline_ms, key)
        elif before != deadline_ms:
            self.deadlines.move(before, deadline_ms, key)

    def persist(self, key: bytes) -> bool:
        """Remove the key's deadline. Return whether it had one."""
        if self.has_observers or key in self.watched:
            self._preserve(key)
            if key in self.expires:
                self.touch(key)
        return self._pop_deadline(key) is not None

    def _pop_deadline(self, key: bytes) -> int | None:
        deadline_ms = self.expires.pop(key, None)
        if deadline_ms is not None:
            self.deadline_sum_ms -= deadline_ms
            self.deadlines.take(deadline_ms, key)
        return deadline_ms

    def first_deadline_ms(self) -> int | None:
        """Return the running time of the earliest deadline. There must be one. Those that have passed count only if a
        sweep would remove a key."""
        order, has_locks = self.deadlines, self.overdue and self.keyspace.stopped_clocks
        first_ms = self.expires[order.names(0, 1)[0]]  # the order has only floats
        if first_ms >= RELATIVE_MS_MIN and not has_locks:
            return first_ms
        now, split = self.keyspace.now, count_absolute(order)
        places = [0, split]
        if has_locks:
            dated, timed = now.reached(order)
            for key in filter(self._has_expired, first_names(order, (dated, timed), SWEEP_KEYS_MAX)):
                return now.running_ms(self.expires[key])
            places = [dated.stop, timed.stop] if dated.stop < split else [timed.stop]
        firsts = [self.expires[order.names(at, at + 1)[0]] for at in places if at < len(order)]
        return min(map(now.running_ms, firsts), default=None)

    def sweep(self, budget: int) -> int:
        """Remove overdue keys, at most `budget`, in the order of (deadline, key). Return the rest of the budget.
        With a budget of 0 this only updates `overdue`."""
        dated, timed = self.keyspace.now.reached(self.deadlines)
        due, expired = len(dated) + len(timed), first_names(self.deadlines, (dated, timed), budget)
        if self.keyspace.stopped_clocks:
            expired = [*filter(self._has_expired, expired)]
        self.overdue = due > len(expired)
        self.update_has_observers()
        for key in expired:
            self._remove_expired_key(key)
        return budget - len(expired)

    # Deadlines of fields

    def with_deadlines(self, key: bytes, value: DictCollection[Any]) -> Expiring:
        """Return the hash or set from `fetch` in the form that can have deadlines. It takes the place of `value`."""
        if isinstance(value, Expiring):
            return value
        if type(value) in (Hash.packed_form, Set.packed_form):
            value = cast("DictCollection[Any]", unpacked(value))
        made = self.values[key] = (ExpiringHash if isinstance(value, Hash) else ExpiringSet).in_place_of(value)
        if isinstance(made.members, Overlay):
            self.keyspace.merge_later(made)
        return made

    def note_deadlines(self, key: bytes) -> None:
        """Call this after fields at `key` have got deadlines, or a value was stored that may have some."""
        value = self.values[key]
        if isinstance(value, Expiring) and value.deadlines:
            self.keyspace.has_field_deadlines = True
            entry = self.expiring.enter(key, value)
            if entry[1] <= self.keyspace.log_time_ms and any(map(self.keyspace.has_reached, entry[1:])):
                self.overdue = self.has_observers = True

    def remove_expired(self, key: bytes, value: DictCollection[Any], fields: Iterable[bytes]) -> None:
        """Remove those of these fields that have expired. `value` is from `fetch`, so a field is left."""
        if self.overdue:
            now = self.now_of(key)
            due = (each for each in fields if now.has_reached(value.deadlines.get(each, now.time_ms + 1)))
            expired = list(filter(value.discard, due))
            if expired:
                self.touch(key)
                self._tell_expired(key, cast(Expiring, value), expired, len(expired))

    def remove_expired_members(self, argv: list[bytes]) -> None:
        """Remove all expired members of the sets that a write names. Call this before it looks at them, if `overdue`.

        Iterating over a `Living` set spends the budget of reads, which differs between members, so no write may.
        """
        for key in self.keyspace.registry.keys.named_keys(argv):
            value = self.fetch_as(key, ExpiringSet) if type(self.values.get(key)) is ExpiringSet else None
            if value is not None and (expired := value.remove_expired(self.now_of(key), len(value))):
                self.keyspace.budget.add(len(expired))
                self.touch(key)
                self._tell_expired(key, value, expired if len(expired) <= NAMED_FIELDS_MAX else [], len(expired))

    def sweep_fields(self, budget: int) -> int:
        """Like `sweep`, for expired fields. The key with the earliest deadline comes first."""
        now_ms = self.keyspace.log_time_ms
        locked: _Locked = [], []
        while (first := self.next_expiring(locked)) is not None and first[0] <= now_ms:
            if budget <= 0:
                self.overdue = self.has_observers = True
                return 0
            _, key, value = first
            if self.is_due(key):
                budget -= len(value)
                self._remove_overdue(key)
            else:
                self._preserve(key)
                expired = value.remove_expired(self.now_of(key), budget)
                budget -= len(expired)
                self.touch(key)
                self._tell_expired(key, value, expired, len(expired))
        if self.overdue:
            self.sweep(0)  # it stays true if keys are overdue
        if any(locked):
            self.overdue = self.has_observers = True
        return budget

    def next_expiring(self, locked: _Locked) -> tuple[int, bytes, Expiring] | None:
        """Return the running time of the earliest deadline of any field, the key, and its value. Pass over keys whose
        expiry waits for a lock, and add them to `locked`."""
        timed = self._next_expiring(locked[0], absolute=False)
        if not self.expiring.had_absolute or (dated := self._next_expiring(locked[1], absolute=True)) is None:
            return timed
        time_ms = self.keyspace.now.running_ms(dated[0])
        return timed if timed is not None and timed[0] <= time_ms else (time_ms, dated[1], dated[2])

    def _next_expiring(self, locked: list[bytes], *, absolute: bool) -> tuple[int, bytes, Expiring] | None:
        expiring, values = self.expiring, self.values
        while len(locked) <= SWEEP_FIELDS_MAX and (first := expiring.first(values, len(locked), absolute=absolute)):
            deadline_ms, key, _ = first
            if not self.keyspace.has_reached(deadline_ms) or self.now_of(key).has_reached(deadline_ms):
                return first
            locked.append(key)
        return None

    def _tell_expired(self, key: bytes, value: Expiring, named: list[bytes], count: int) -> None:
        self.keyspace.meter.expired_fields += count
        self.tell_removed(value.letter, f"{value.letter}expired".encode(), key, named)


class HiddenDatabase(Database):
    """Nothing expires here, and no client hears of it."""

    __slots__ = ()

    def is_due(self, key: bytes) -> bool:  # noqa: ARG002
        return False

    def _report_all(self) -> None:
        pass

    def _free_contents(self) -> None:
        if not isinstance(self.values, Overlay):
            free_values_later(self.values, lambda value: 0 if isinstance(value, Packed) else len(value))


def _as[C: Collection](value: Stored, kind: type[C]) -> C:
    if type(value) is kind or isinstance(value, kind):
        return value
    raise Refused(WRONG_TYPE)


Handler = Callable[[Database, list[bytes]], Reply]
"""Executes a command: (database, its arguments) -> reply."""

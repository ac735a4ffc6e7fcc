"""A machine outside the replicated state, which executes commands on copies of keys.

No group has all keys of a cross-shard command such as SUNIONSTORE. So one member loads copies of these keys into this
machine, runs the ordinary handler, and notes what it has changed.
"""

from collections.abc import Iterable, Mapping, Sequence
from itertools import count

from msgspec.structs import replace

from raftkv.commands.failures import MEMORY_FULL
from raftkv.commands.refusals import Refused, undeclared_key
from raftkv.commands.replies import Error, Reply
from raftkv.commands.slots import SHARDED, DatabaseOwner
from raftkv.machine.changes import EVERY_KEY
from raftkv.machine.envelope import unwrap
from raftkv.machine.interface import Context, only_moves
from raftkv.machine.internal_commands import KeyNeed
from raftkv.redis.copies.copying import Copier, KeyCopy
from raftkv.redis.copies.effects import GroupEffects, KeyWrite
from raftkv.redis.copies.needs import as_partial
from raftkv.redis.engine.database import Keyspace
from raftkv.redis.engine.deadlines import Now
from raftkv.redis.engine.limits import TRANSACTION_COST_MAX, Budget
from raftkv.redis.engine.notifier import KeyEvent, Notifier
from raftkv.redis.engine.values import Stored, is_same, later
from raftkv.redis.machine import RedisMachine
from raftkv.redis.scripting.growth import has_allow_oom_flag
from raftkv.redis.scripting.host import sha_of
from raftkv.redis.scripting.limits import is_automatic
from raftkv.redis.sharing import Libraries
from raftkv.redis.types.registry import Registry
from raftkv.redis.types.stream.value import Stream
from raftkv.redis.types.string.rope import Rope


class _EventRecorder(Notifier):
    def __init__(self) -> None:
        super().__init__("Anoc", lambda _channel, _message: None)
        self.events: list[KeyEvent] = []

    def publish(self, letter: str, event: bytes, number: int, key: bytes, fields: Sequence[bytes] = ()) -> None:
        self.events.append((letter, event, number, key, fields))


class Scratch:
    """Call `begin`, then `read` or `write` for each command, and `end`. Keep it, since it caches translated scripts.

    units: the work of the writes since `begin`.

    Call `end_transaction` after the writes of each transaction.
    """

    def __init__(self, registry: Registry, databases: int) -> None:
        self.registry = registry
        self.units = 0
        self._machine = RedisMachine(databases, _registry=registry)
        self._recorder = _EventRecorder()
        self._keyspace = keyspace = self._machine.keyspace
        self._machine.changes_part.report_events("A", lambda _channel, _message: None)
        keyspace.notify(self._recorder)
        keyspace.track(EVERY_KEY)
        # It is no group and owns no slot, so scripts reach only their declared keys.
        keyspace.group = SHARDED
        self._scripts = Budget(script_steps=0)
        """Has what the scripts of the present transaction share. Their steps are not in `units` yet."""

        self._indexes = count(-1, -1)
        self._copied_ms: dict[bytes, int] = {}
        self._excerpts: set[bytes] = set()
        self._latest: dict[bytes, KeyCopy] = {}
        """The last copy of each key, for `check_memory`."""

    def begin(
        self, model: Keyspace, libraries: Libraries, database: int, copies: Iterable[KeyCopy], now: Context
    ) -> None:
        """Load the copies, and prepare to execute commands on them.

        model: has the settings and the meter. now: has the times, the version and a seed.
        """
        keyspace = self._keyspace
        keyspace.meter = model.meter
        keyspace.configure_thresholds(model.configured_thresholds)
        keyspace.sharded = dict.fromkeys(
            range(len(keyspace.databases)), model.sharded.get(database, DatabaseOwner(1, 0))
        )
        keyspace.missed_keys, keyspace.cluster_version = [], model.cluster_version
        keyspace.extension_settings = model.extension_settings
        keyspace.subscribers = model.live_subscribers  # only this member executes the commands
        keyspace.meter.run_read = model.meter.run_read
        keyspace.scripts.steps_max = model.scripts.steps_max
        keyspace.host.runner.work = model.host.runner.work  # a script that only runs on copies must not stay untried
        keyspace.finished_scripts = model.finished_scripts
        keyspace.scripts.libraries, keyspace.scripts.functions = libraries
        self._now, self._db, self.units = now, keyspace.databases[database], 0
        time_ms = keyspace.log_time_ms = now.time_ms
        postponed = Now(time_ms, now.date_ms - time_ms).postponed  # a locked key does not expire
        for copy in copies:
            for argv in copy.excerpt:
                self._execute(argv, next(self._indexes))
                self._excerpts.add(copy.name)
            value = self._db.values[copy.name] if copy.excerpt else copy.value(self.registry, time_ms)
            self._db.put_in(copy.name, value, None if copy.ttl_ms is None else postponed(later(copy.ttl_ms, time_ms)))
            self._db.set_protected(copy.name, copy.is_protected)
            self._copied_ms[copy.name] = copy.time_ms
            self._latest[copy.name] = copy

    def end(self) -> None:
        self._db.clear()
        self._latest.clear()
        self._scripts = Budget(script_steps=0)
        self._keyspace.scripts.flush()
        self._copied_ms, self._excerpts, self._recorder.events = {}, set(), []

    def _execute(self, command: list[bytes], index: int) -> tuple[Reply, Context]:
        now = self._now
        context = Context(
            index=index,
            term=now.term,
            time_ms=now.time_ms,
            date_ms=now.date_ms,
            date_lag_ms=now.date_lag_ms,
            seed=now.random.getrandbits(63),
            version=now.version,
            databases={0: self._db.number},
        )
        if index != now.index:  # a write
            self._keyspace.advance(context)
            self._keyspace.budget = self._keyspace.entry_budget = self._scripts = self._next_budget()
        [reply] = self._machine.handle_write(context, [command])
        now.exceptions += context.exceptions
        return reply, context

    def _next_budget(self) -> Budget:
        """The scripts of a transaction share an allowance. A fixed limit holds for each, and `is_spent` for all."""
        shared = self._scripts
        return Budget(script_steps=shared.script_steps, earnings=shared.earnings)

    def _count_scripts(self) -> None:
        self.units += self._scripts.script_steps or 0
        self._scripts.script_steps = 0

    @property
    def is_spent(self) -> bool:
        """Whether the transaction has to be refused if it has another write. Nothing has been written yet."""
        return self.units > TRANSACTION_COST_MAX

    def end_transaction(self) -> None:
        self._count_scripts()
        self._scripts = Budget(script_steps=0)

    def _measure(self, command: list[bytes], index: int) -> tuple[Reply, Context]:
        """Execute a client's command. Its own member counts the call."""
        meter = self._keyspace.meter
        outer_parts, meter.parts = meter.parts, {id(command)}
        mark = meter.begin()
        reply = None
        try:
            reply, context = self._execute(command, index)
        finally:
            meter.end(mark, [command], [reply])
            meter.parts = outer_parts
        return reply, context

    def read(self, command: list[bytes]) -> Reply:
        """Reads with the same `Context.index` share one budget."""
        return self._measure(command, self._now.index)[0]

    def copier(self, bytes_max: int) -> Copier:
        return Copier(self._db, bytes_max)

    def write(
        self, command: list[bytes], groups: Mapping[bytes, int], copiers: Mapping[int, Copier]
    ) -> tuple[Reply, dict[int, GroupEffects]]:
        """Return the reply and the effects. `groups`: that of each key. It also takes the reads of a transaction.

        Raises Refused at a limit, if a group's copier is full, or if the command lacks a key that it would reach in its
        own group.
        """
        db, argv = self._db, unwrap(command)
        effects = {group: GroupEffects() for group in groups.values()}
        before = {key: (db.values.get(key), db.expires.get(key)) for key in groups}
        fetched, self._recorder.events = db.note_changes(dict[bytes, None]()), []
        reply, context = self._measure(command, next(self._indexes))
        if self._keyspace.missed_keys:
            raise Refused(undeclared_key(self._keyspace.missed_keys[0]))
        if self._scripts.stop is not None:
            raise Refused(self._scripts.stop.refusal)
        self.units += self._scripts.units + self._scripts.read_units + self._scripts.reply_units
        if not is_automatic(self._keyspace):
            self._count_scripts()
        if (known := as_partial(argv)) is not None:
            for key, each in () if isinstance(reply, Error) else known.commands_after(db, reply):
                copiers[groups[key]].count(key, each)
                effects[groups[key]].commands.append(each)
            return reply, effects
        noticed = {key for key, _ in context.changed}
        # A TTL that comes from another key counts from another moment, even if it has the same length.
        targets = {key for _, name, _, key, _ in self._recorder.events if name in (b"rename_to", b"copy_to")}
        for key, group in groups.items():
            old, old_deadline_ms = before[key]
            if key in noticed or (key in fetched and self._may_have_changed(key, old)):
                write = self._write_of(key, old, copiers[group])
                keeps_ttl = db.expires.get(key) == old_deadline_ms and key not in targets
                effects[group].writes.append(replace(write, is_noticed=key in noticed, keeps_ttl=keeps_ttl))
        for event in self._recorder.events:
            if (key := event[3]) in groups:
                copiers[groups[key]].count(key, [key, *event[4]])
                effects[groups[key]].events.append(event)
        first_key, first_group = next(iter(groups.items()))
        copiers[first_group].count(first_key, [text for message in context.published for text in message[:2]])
        effects[first_group].messages = context.published
        if argv[0].lower() == b"eval":
            effects[first_group].script = self._keyspace.scripts.find(sha_of(argv[1]))
        return reply, effects

    def check_memory(
        self, argv: list[bytes], effects: Mapping[int, GroupEffects], full_groups: Mapping[int, bool]
    ) -> None:
        """Raise Refused if the effects of `argv` add data to a full group. Call this after each `write`.
        `full_groups`: group -> whether it admits commands that only move elements."""
        for group, own in effects.items():
            if group not in full_groups:
                continue
            grows = sum(map(self._note_growth, own.writes)) > 0 or any(map(self._machine.may_grow, own.commands))
            is_admitted = full_groups[group] and only_moves(self._machine, argv)
            if grows and not is_admitted and self._obeys_maxmemory(argv, crosses_groups=len(effects) > 1):
                raise Refused(MEMORY_FULL.in_group(group))

    def _note_growth(self, write: KeyWrite) -> int:
        """Return by how many bytes a key grows."""
        old = self._latest.pop(write.name, None)
        old_bytes = 0 if old is None else old.size_bytes
        if write.copy is None:
            return -old_bytes
        self._latest[write.name] = write.copy
        return write.copy.size_bytes - old_bytes

    def _obeys_maxmemory(self, argv: list[bytes], *, crosses_groups: bool) -> bool:
        """A command such as RENAME needs no memory within one group. Consumers must be able to drain a full one."""
        if not crosses_groups:
            return self._machine.may_grow(argv)
        return argv[0].lower() != b"xreadgroup" and not has_allow_oom_flag(self._keyspace, argv)

    def _may_have_changed(self, key: bytes, old: Stored | None) -> bool:
        """Whether a key may have changed without a signal. As in Redis, changes of consumer groups are not signaled,
        and neither is a string that BITFIELD extends."""
        value = self._db.values.get(key)
        is_changed = isinstance(value, Stream | Rope) or (isinstance(value, bytes) and not is_same(value, old))
        return is_changed and key not in self._excerpts

    def _write_of(self, key: bytes, old: Stored | None, copier: Copier) -> KeyWrite:
        self._excerpts.discard(key)
        if not is_same(self._db.values.get(key), old):
            self._copied_ms.pop(key, None)
        if self._db.peek_stored(key) is None:
            return KeyWrite(key)
        copy = copier.copy(key, KeyNeed(is_whole=True))
        return KeyWrite(key, copy, copied_ms=self._copied_ms.get(key))

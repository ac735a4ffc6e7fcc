"""The base class `Machine`: a class with decorated methods becomes a replicated state machine.

    class Counter(raftkv.Machine):
        counts: raftkv.Map[str, int]

        @raftkv.write
        def incr(self, name: str, by: int = 1) -> int:
            '''Add to a counter and return its new value.'''
            self.counts[name] = self.counts.get(name, 0) + by
            return self.counts[name]

        @raftkv.read
        def get(self, name: str) -> int | None:
            '''The value of a counter.'''
            return self.counts.get(name)

The class body says everything once:

- The signature of a method defines the command's arity, the types of its arguments, and the errors for wrong ones
  (`signatures.py`).
- Its docstring is the text for help and COMMAND DOCS.
- The annotations of the class define the state (`fields.py`). Snapshots contain it, and a failed command leaves it
  unchanged (`state.py`).

If a handler raises `Refused` or returns an `Error`, the client gets this error. If it raises anything else, the client
gets "ERR internal error", and the exception is logged. In both cases the state is as it was before the command, and all
members do the same. MemoryError and RecursionError are different, because they may happen on one member only: they stop
the member, and it starts again from its log.

A handler may use these attributes of `self`: the state; `context`, which is a `Context` in a write and a `ReadContext`
in a read; and `time_ms`, the running time of the newest entry.
"""

from __future__ import annotations

import contextlib
import functools
import hashlib
import inspect
import logging
import re
import typing
from collections.abc import Callable, Generator, Iterator, Mapping
from typing import TYPE_CHECKING, Any, ClassVar, Final, Self

import msgspec

from raftkv.commands.command import Command, Kind, command_table
from raftkv.commands.refusals import Refused
from raftkv.commands.replies import OK, Error, Reply, unknown_command, wrong_arity
from raftkv.machine.declared.blocking import Condition, ConditionWaiting
from raftkv.machine.declared.constraints import warn_of_annotations
from raftkv.machine.declared.decimals import encode, in_default_context, needs_default_context
from raftkv.machine.declared.decorators import (
    EFFECT_METHOD,
    MARK,
    CommandMark,
    EffectMark,
    TimerMark,
    declared_migrations,
    marked_methods,
)
from raftkv.machine.declared.dependencies import Dependencies
from raftkv.machine.declared.effect_arguments import EffectArguments
from raftkv.machine.declared.fields import declared_fields
from raftkv.machine.declared.mutable_values import detached
from raftkv.machine.declared.records import has_models, record_type
from raftkv.machine.declared.returned_values import reply_of
from raftkv.machine.declared.rows import new_map
from raftkv.machine.declared.signatures import DeclarationError, Signature
from raftkv.machine.declared.state import Map, StateError, UndoLog
from raftkv.machine.declared.stored_form import StoredForm, UnreadableState
from raftkv.machine.declared.timers import Timer, Timers, check_timers
from raftkv.machine.declared.values import checker, is_mutable
from raftkv.machine.digests import EFFECTS_OF, part_hash
from raftkv.machine.extensions import USE_AN_EXTENSION
from raftkv.machine.interface import Context, Effect, ReadContext, StateMachine, as_state_machine
from raftkv.machine.lineage import BaseVersion
from raftkv.machine.meter import Meter
from raftkv.machine.schemas.declarations import how_to_declare

_log = logging.getLogger("raftkv.machine")

_OPTIONAL_HOOKS: Final = ("use_meter",)
"""Methods of `Machine` whose names a command may take: see `_machine_with_all_methods`."""

_SYSTEM_WRITE: Final = Signature("handle_system_write")

if TYPE_CHECKING:

    class HandlerContext(Context):
        """The attributes of both contexts. A type checker cannot tell whether a method runs in a write or a read."""

        now_ms: int
        date_ahead_ms: int

else:
    HandlerContext = Context | ReadContext


class _Handler(msgspec.Struct, frozen=True):
    """How to execute one command.

    writes: whether the method may change the state.
    answers_ok: whether the reply is OK because the method returns nothing.
    condition: evaluates the `wait_until` of a blocking command.
    """

    signature: Signature
    call: Callable[..., Any]
    writes: bool
    answers_ok: bool
    condition: _Handler | None = None


class Machine(StateMachine):
    """Base class for state machines that declare their commands with decorators.

    A subclass may have an `__init__` with options (setting `machine.options`). See `replicated_options`.
    Attributes that are not part of the state must begin with an underscore, and handlers must not change them.
    """

    name: ClassVar[str] = ""
    """The default is made from the class name: LockService -> lock-service."""

    context: HandlerContext
    """The context of the command that is being executed: a `Context` in a write, a `ReadContext` in a read."""

    time_ms: int
    """The latest entry's running time in milliseconds, for TTLs and leases. For wall-clock time, use
    `context.date_ms`."""

    _handlers: ClassVar[dict[bytes, _Handler]] = {}
    _conditions_by_command: ClassVar[dict[bytes, Condition]] = {}
    _effects: ClassVar[dict[str, tuple[Callable[..., Any], bool, Callable[[], EffectArguments]]]] = {}
    """Name of an effect -> (its method, whether it has the parameter `effect_id`, a getter of its parameters)."""

    _fields: ClassVar[dict[str, Any]] = {}
    """Name of a field -> its type."""

    _field_checks: ClassVar[dict[str, Callable[[Any], Any]]] = {}
    _first_values: ClassVar[dict[str, Any]] = {}
    """Name of a plain field -> its first value, as `values.checked` returns it. Maps are not in here."""

    _has_mutable_rows: ClassVar[bool] = False
    _has_models: ClassVar[bool] = False
    """Whether a row or an argument has a Pydantic model."""

    commands: Mapping[bytes, Command] = {}
    _undo_log: UndoLog
    _stored_form: StoredForm
    _member_meter: Meter | None = None
    _wake_ups: Dependencies | None = None
    __raftkv_timers__: Timers | None = None
    """Subclasses may already use any ordinary name."""

    _in_system_write = False
    _in_blocking_command = False
    _position: int
    """Position of the present command in its batch. Only effects need it."""

    def __init_subclass__(cls, **more: Any) -> None:
        super().__init_subclass__(**more)
        if any(
            isinstance(vars(base).get("version"), BaseVersion) and not issubclass(base, Machine) for base in cls.__mro__
        ):
            raise DeclarationError(f"{cls.__name__} cannot be both a Machine and a RedisMachine. {USE_AN_EXTENSION}")
        if "name" not in cls.__dict__:
            cls.name = re.sub(r"(?<=[a-z0-9])(?=[A-Z])", "-", cls.__name__).lower()
        cls._fields, cls._first_values = declared_fields(cls, Machine)
        cls._field_checks = {name: checker(cls._fields[name], f"{cls.__name__}.{name}") for name in cls._first_values}
        maps = [kind for name, kind in cls._fields.items() if name not in cls._first_values]
        cls._has_mutable_rows = any(is_mutable(typing.get_args(kind)[1]) for kind in maps)
        declared_migrations(cls)  # reports a mistake at import
        warn_of_annotations(cls, cls.__name__, cls._fields)
        warn_of_annotations(vars(cls).get("__init__"), f"{cls.__name__}.__init__")
        cls._handlers, cls._effects, cls.commands = {}, {}, {}
        cls._conditions_by_command = {}
        owners: dict[str, str] = {}
        methods = marked_methods(cls)
        can_free = any(isinstance(mark, CommandMark) and mark.memory == "frees" for mark, _ in methods.values())
        check_timers(cls, methods)
        for attribute, (mark, function) in methods.items():
            if isinstance(mark, TimerMark):
                if hasattr(Machine, attribute) or attribute in cls._fields:
                    raise DeclarationError(
                        f"{cls.__name__}.{attribute}: this name is taken. Give the timer another one"
                    )
                continue
            if isinstance(mark, EffectMark):
                warn_of_annotations(function, f"{cls.__name__}.{attribute}")
                # Read at the first use, because the annotations may name later classes.
                parameters = functools.cache(functools.partial(EffectArguments, function))
                cls._effects[attribute] = (function, "effect_id" in inspect.signature(function).parameters, parameters)
                if not hasattr(getattr(cls, attribute), EFFECT_METHOD):
                    # This class defines the effect, or a mixin that is not a machine. A plain method would run on every
                    # member.
                    setattr(cls, attribute, _requesting(attribute, mark, function, parameters))
                continue
            spec, handler = _declared_command(cls, attribute, function, mark, _flags(mark, can_free=can_free))
            if spec.name in owners:
                raise DeclarationError(f"{cls.__name__}: {owners[spec.name]} and {attribute} are both {spec.name!r}")
            owners[spec.name] = attribute
            if mark.wait_until is not None:
                condition = Condition(cls, mark.wait_until, handler.signature, f"{cls.__name__}.{attribute}")
                cls._conditions_by_command[spec.name.encode()] = condition
                spec, handler = _as_blocking(spec, handler, condition)
            table = command_table([spec])
            cls.commands = {**cls.commands, **table}
            cls._handlers |= dict.fromkeys(table, handler)
        if cls._conditions_by_command:
            cls.waiting_part = property(_waiting_part)  # type: ignore[assignment]
        cls._has_models = any(map(has_models, [*maps, *_argument_types(cls)]))
        _fix_decimal_context(cls)
        definer = next(base for base in cls.__mro__ if _SYSTEM_WRITE.name in vars(base))
        is_new = definer is cls or not (definer is StateMachine or issubclass(definer, Machine))
        if is_new and _SYSTEM_WRITE.name not in (*methods, *cls._fields):
            cls.handle_system_write = _as_system_write(cls.handle_system_write)  # type: ignore[method-assign]

    def __new__(cls, *arguments: Any, **options: Any) -> Self:
        machine = super().__new__(cls, *arguments, **options)
        put = object.__setattr__
        undo_log = UndoLog()
        put(machine, "_undo_log", undo_log)
        put(machine, "_stored_form", StoredForm(cls, cls._fields, cls._first_values))
        put(machine, "_position", 0)
        put(machine, "context", ReadContext(0))
        put(machine, "time_ms", 0)
        for name, kind in cls._fields.items():
            is_plain = name in cls._first_values
            put(machine, name, cls._first_values[name] if is_plain else new_map(undo_log, name, *typing.get_args(kind)))
        _add_timers(machine)
        return machine

    def __setattr__(self, name: str, value: Any) -> None:
        if name not in self._fields:
            # Machines for 0.5.0 and earlier keep the members in a local attribute.
            if name.startswith("_") and (self._in_system_write or not self._undo_log.is_open):
                object.__setattr__(self, name, value)
                return
            if hasattr(Machine, name):
                raise StateError(
                    f"{type(self).__name__}.{name}: raftkv needs this name itself. Give the field another one"
                )
            raise StateError(
                f"{type(self).__name__}.{name} is not declared. If it is part of the state, annotate it in the class"
                f" body ({name}: int = 0). If not, give it a name with an underscore and set it in __init__"
            )
        if name not in self._first_values:
            raise StateError(f"{type(self).__name__}.{name} is a Map: change its items, or empty it with clear()")
        value = self._field_checks[name](value)
        put, before = object.__setattr__, getattr(self, name)
        self._undo_log.record((name,), before, value, (put, self, name, before))
        put(self, name, value)

    # ---- to be overridden

    def setup(self) -> None:
        """Override this to initialize the state of a new cluster. It must be deterministic."""
        return

    def on_time(self) -> None:
        """Override this to remove expired items. It runs at the start of an entry whose time has reached
        `deadline_ms()`, which should return a later time afterwards. `timer` is simpler, but can be late."""
        return

    # ---- StateMachine

    def init(self) -> None:
        self._undo_log.is_open = True
        try:
            self.setup()
            store_rows(self)
        finally:
            self._undo_log.forget()
            self._undo_log.is_open = False

    def use_meter(self, meter: Meter) -> None:
        self._member_meter = meter

    def handle_write(self, context: Context, commands: list[list[bytes]]) -> list[Reply]:
        put = object.__setattr__
        _begin_entry(self, context)
        if self._is_time(context):
            put(self, "_position", 0)
            self._execute(_ON_TIME, [])
        if self.__raftkv_timers__ is not None:
            self.__raftkv_timers__.fire_due(context, self.time_ms, functools.partial(_write_first, self))
        if context.waiters and self._conditions_by_command:
            _serve_waiters(self, context)
        replies = []
        for position, argv in enumerate(commands):
            if self._effects:
                put(self, "_position", position)
            replies.append(self._answer(argv))
        return replies

    def _is_time(self, context: Context) -> bool:
        """Whether something in the state ends now. After an exception in `deadline_ms` nothing ends. If the exception
        stopped the member, all members would stop at every entry, for example because of `min()` without values."""
        try:
            deadline_ms = self.deadline_ms()
        except Exception as error:
            context.contain([b"deadline_ms"], error)
            return False
        return deadline_ms is not None and deadline_ms <= self.time_ms

    def handle_read(self, context: ReadContext, commands: list[list[bytes]]) -> list[Reply]:
        object.__setattr__(self, "context", context)
        return [self._answer(argv, reading=True) for argv in commands]

    def _answer(self, argv: list[bytes], *, reading: bool = False) -> Reply:
        """Return the reply to one command. `reading`: the command must not change the state."""
        handler = (self._handlers.get(argv[0]) or self._handlers.get(argv[0].lower())) if argv else None
        if handler is None:
            return unknown_command(argv)
        if not handler.signature.fits(len(argv)):
            return wrong_arity(handler.signature.name)
        if reading and handler.writes:
            return Error(f"ERR '{handler.signature.name}' writes and must go through the log")
        if handler.condition is not None:
            return _attempt(self, handler, argv)[1]
        if not (reading or handler.writes):
            return _read_in_entry(self, handler, argv)
        return self._execute(handler, argv)

    def _execute(self, handler: _Handler, argv: list[bytes], around_read: Context | None = None) -> Reply:
        """Call the handler. If it fails, undo its changes and return an error. `around_read`: the entry in which a read
        runs, which collects its exception."""
        undo_log, entry = self._undo_log, self.context
        before = (len(entry.effects), len(entry.published), len(entry.changed)) if handler.writes else None
        undo_log.is_open = handler.writes
        try:
            arguments, options = handler.signature.convert(argv)
            result = handler.call(self, *arguments, **options)
            reply = OK if result is None and handler.answers_ok else reply_of(result, 0, self._stored_form.reply_types)
            if undo_log.holders and type(reply) is not Error:
                store_rows(self)
        except (MemoryError, RecursionError):
            # These errors depend on the process and not on the log. As a reply they would make the members differ. A
            # recursion limit counted from this frame would not help: with a warm cache, or with values that share
            # parts, the same code needs fewer frames.
            raise
        except Exception as error:
            self._roll_back(before)
            if isinstance(error, Refused):
                return error.reply
            context = around_read or typing.cast(Context | ReadContext, self.context)
            if isinstance(context, Context):
                context.exceptions.append((handler.signature.name, error))
            elif self._member_meter is not None:
                self._member_meter.on_raised(f"read {handler.signature.name}", error)
            else:
                _log.exception("%s: %r raised", type(self).__name__, handler.signature.name)
            return Error(
                f"ERR internal error in '{handler.signature.name}': {type(error).__name__}; nothing was changed"
            )
        else:
            if type(reply) is Error:
                self._roll_back(before)
            elif before is not None:
                name, effects_before = handler.signature.name, before[0]
                if undo_log.net_changes:
                    entry.record_change(name, self._stored_form.stored_changes(undo_log.net_changes))
                if self._wake_ups is not None and self._wake_ups.sleeping:
                    self._wake_ups.on_changed(undo_log.touched)
                if len(entry.effects) > effects_before:
                    _record_effects(entry, name, effects_before)
            return reply
        finally:
            undo_log.forget()
            undo_log.is_open = False

    def _roll_back(self, before: tuple[int, int, int] | None) -> None:
        """Undo the present command. `before`: how many effects, messages and invalidations its entry had before it.
        None: it is a read."""
        self._undo_log.roll_back()
        if before is not None:
            entry, (effects, published, changed) = self.context, before
            del entry.effects[effects:], entry.published[published:], entry.changed[changed:]

    def run_effect(self, effect: Effect, effect_id: str) -> Any:
        form = self._stored_form
        if effect.durable and effect.name in form.removed:
            return None
        name = form.attributes.get(effect.name, effect.name)
        if name not in self._effects:
            raise LookupError(
                f"{type(self).__name__} has no effect {effect.name!r}; an older version of the class may have had it"
            )
        function, wants_id, parameters = self._effects[name]
        arguments = effect.arguments
        if effect.durable:
            arguments = parameters().as_annotated(form.loaded_arguments(effect.name, arguments))
        return function(self, *arguments, **({"effect_id": effect_id} if wants_id else {}))

    # ---- the whole state

    def _plain_fields(self) -> dict[str, Any]:
        return self._stored_form.stored_plain(self)

    def _maps(self) -> dict[str, Map[Any, Any]]:
        """By stored name."""
        names = self._stored_form.names
        return {names[name]: getattr(self, name) for name in self._fields if name not in self._first_values}

    def snapshot(self) -> Iterator[bytes]:
        with contextlib.closing(self._parts()) as parts:
            yield from map(encode, parts)

    def digests(self) -> Iterator[int]:
        with contextlib.closing(self._parts()) as parts:
            time_ms, plain = next(parts)
            yield part_hash(encode((time_ms, sorted(plain.items()))))
            for name, items in parts:
                # Hash each item alone, because changes during the walk influence which items are in one slice.
                yield sum(part_hash(encode((name, item))) for item in items)

    def _parts(self) -> Generator[tuple[Any, Any], None, None]:
        """Yield the state as of the first `next`: first (time, plain fields), then pairs (name of a Map, some of its
        items)."""
        maps, stored = self._maps(), self._stored_form.stored_items
        walks = {name: content.begin_walk() for name, content in maps.items()}
        try:
            yield self.time_ms, self._plain_fields()
            for name, walk in walks.items():
                for items in walk.slices():
                    yield name, stored(name, maps[name].encodable_items(items))
                maps[name].end_walk(walk)
        finally:
            # This also runs if a snapshot is abandoned. Otherwise the Maps would keep old values for it for ever.
            for name, walk in walks.items():
                maps[name].end_walk(walk)

    def restore(self, slices: Iterator[bytes]) -> None:
        put, maps, form = object.__setattr__, self._maps(), self._stored_form
        time_ms, stored = msgspec.msgpack.decode(next(slices))
        plain = form.loaded_plain(stored)
        wake_all(self)
        for name, first in self._first_values.items():
            put(self, name, self._restored(name, plain[name], self._fields[name]) if name in plain else first)
        put(self, "time_ms", time_ms)
        with contextlib.ExitStack() as stack:
            for content in maps.values():
                stack.enter_context(content.loading())
            self._restore_maps(slices)

    def _restore_maps(self, slices: Iterator[bytes]) -> None:
        maps, form = self._maps(), self._stored_form
        for part in slices:
            name, data = msgspec.msgpack.decode(part, type=tuple[str, msgspec.Raw])
            if name in maps and form.is_unconverted(name) and maps[name].load_unchanged(data):
                continue
            items = msgspec.msgpack.decode(data)
            if not items or name in form.removed:
                continue
            if name not in maps:
                raise UnreadableState(
                    f"other code: {type(self).__name__} has no Map {name!r}, but the data has one",
                    how_to_declare(type(self), name),
                )
            content = maps[name]
            rows = list[tuple[content.key_type, content.value_type]]  # type: ignore[name-defined]
            loaded = form.loaded_items(name, items, functools.partial(self._restored, name, kind=rows))
            try:
                content.load(loaded)
            except (msgspec.ValidationError, ValueError) as error:
                raise UnreadableState(
                    f"other code: {type(self).__name__}.{name} cannot keep one of its rows ({error})",
                    "undo the edit of the row's defaults or __post_init__",
                ) from error

    def _restored(self, name: str, value: Any, kind: Any) -> Any:
        try:
            return msgspec.convert(value, kind)
        except msgspec.ValidationError as error:
            raise UnreadableState(
                f"other code: {type(self).__name__}.{name} had another type when the data was written ({error})",
                "give it this type again, and declare a new field for values of the new type",
            ) from error

    def state_hash(self) -> bytes:
        digest = hashlib.sha256(encode((self.time_ms, sorted(self._plain_fields().items()))))
        for name, content in sorted(self._maps().items()):
            if content or self._stored_form.is_recorded(name):
                digest.update(encode((name, len(content))))
            for item in content.record_items():
                digest.update(encode(self._stored_form.codec.stored(item)))
        return digest.digest()


def declared_machine(machine: StateMachine) -> Machine | None:
    """Return the `Machine` behind `as_state_machine`, or None for any other kind."""
    declared = getattr(machine, "_declared_machine", machine)
    return declared if isinstance(declared, Machine) else None


def timers_of(machine: StateMachine) -> Timers | None:
    """None unless this is a `Machine` with a `@timer`."""
    declared = declared_machine(machine)
    return None if declared is None else declared.__raftkv_timers__


def next_deadline_ms(machine: StateMachine) -> int | None:
    """Return the earlier one of the machine's own deadline and that of its timers."""
    timers = timers_of(machine)
    deadlines = (machine.deadline_ms(), None if timers is None else timers.deadline_ms)
    return min((each for each in deadlines if each is not None), default=None)


def _add_timers(machine: Machine) -> None:
    timers = []
    for mark, method in marked_methods(type(machine)).values():
        if isinstance(mark, TimerMark):
            stored_name, key_type = machine._stored_form.names[mark.field], getattr(machine, mark.field).key_type
            timers.append(Timer(method, machine._undo_log, mark.field, stored_name, key_type))
            object.__setattr__(machine, mark.field, timers[-1].rows)
    if timers:
        object.__setattr__(machine, "__raftkv_timers__", Timers(timers))


def store_rows(machine: Machine) -> None:
    """Store the mutable rows that the present write has changed. Raises TypeError or ValueError."""
    codec = machine._stored_form.codec
    machine._undo_log.store_rows(codec.stored if codec.converts_writes else None)


def _argument_types(cls: type[Machine]) -> list[Any]:
    return [kind for handler in cls._handlers.values() for kind in handler.signature.annotations]


def _fix_decimal_context(cls: type[Machine]) -> None:
    stored = [kind if name in cls._first_values else tuple[kind.__args__] for name, kind in cls._fields.items()]  # type: ignore[name-defined]
    if needs_default_context(cls.__name__, [*(record_type(kind, "row") for kind in stored), *_argument_types(cls)]):
        for name in ("init", "_execute", "deadline_ms", "restore"):
            setattr(cls, name, in_default_context(getattr(cls, name)))


def _read_in_entry(machine: Machine, handler: _Handler, argv: list[bytes]) -> Reply:
    """A read behind a write in a pipeline changes nothing, so only the member that replies runs it. It must not reach
    the entry's context: if it drew a random number, later writes would draw others than on the other members."""
    context, meter = machine.context, machine._member_meter
    if not context.wants_replies:
        return None
    reading = ReadContext(context.time_ms, context.databases, context.date_ms - context.time_ms, context.index)
    object.__setattr__(machine, "context", reading)
    try:
        if meter is None:
            return machine._execute(handler, argv, context)
        reply: Reply = meter.run_client_read(machine._execute, handler, argv, context)
    except Refused as timed_out:
        return timed_out.reply
    finally:
        object.__setattr__(machine, "context", context)
    return reply


def _begin_entry(machine: Machine, context: Context) -> None:
    put = object.__setattr__
    put(machine, "context", context)
    context.record_change("", None)  # edited code may accept commands that this code refuses
    if not machine.time_ms:  # the first entry with commands
        context.record_change("setup", _initial_state(machine))
    put(machine, "time_ms", max(machine.time_ms, context.time_ms))


def _initial_state(machine: Machine) -> object:
    """Return the first values of the fields, and what `setup` has stored."""
    form = machine._stored_form
    plain = machine._plain_fields() if form.has_record else {}  # only a record tells which fields were added later
    items = [(name, *item) for name, content in sorted(machine._maps().items()) for item in content.record_items()]
    return msgspec.Raw(encode((sorted(plain.items()), form.codec.stored(items))))


def run_as_write(machine: Machine, context: Context, name: str, function: Callable[[Machine], Any]) -> Reply:
    """Run a function like the first command of an entry. If it returns an Error, its changes are undone."""
    _begin_entry(machine, context)
    return _write_first(machine, Signature(name), function)


def _write_first(machine: Machine, signature: Signature, function: Callable[[Machine], Any]) -> Reply:
    object.__setattr__(machine, "_position", 0)
    return machine._execute(_Handler(signature, function, writes=True, answers_ok=True), [])


def _requesting(
    name: str, mark: EffectMark, function: Callable[..., Any], parameters: Callable[[], EffectArguments]
) -> Callable[..., None]:
    """Return the function that replaces an effect's method: it only requests the effect."""

    def ask(self: Machine, /, *arguments: Any, **options: Any) -> None:
        if options:
            if not self._stored_form.has_format_0_10:
                # Python's own text, because a handler may have stored it.
                error = TypeError(f"{ask.__qualname__}() got an unexpected keyword argument {next(iter(options))!r}")
                error.add_note("Pass the arguments of an effect by position until the upgrade of raftkv is finalized")
                raise error
            arguments = parameters().by_position(arguments, options)
        if not self._undo_log.is_open or not isinstance(self.context, Context):
            raise StateError(f"the effect {name!r} was called outside of a write handler")
        if mark.before_reply and self._in_blocking_command:
            raise StateError(f"the effect {name!r} has before_reply, which a blocking command does not support")
        self.context.has_declared_effects = True
        form = self._stored_form
        if self._has_mutable_rows or self._has_models:  # other machines keep the results of their old entries
            arguments = detached(arguments, self._has_models)
        if mark.durable:
            arguments = tuple(form.codec.stored(parameters().to_records(arguments, form.has_format_0_9)))
        wanted = Effect(
            name=form.names.get(name, name), arguments=arguments, durable=mark.durable, before_reply=mark.before_reply
        )
        self.context.add_effect(self._position, wanted)

    setattr(ask, MARK, mark)
    setattr(ask, EFFECT_METHOD, function)
    return ask


def _record_effects(context: Context, command: str, first: int) -> None:
    effects = [_canonical(effect) for _, effect in context.effects[first:] if effect.durable]
    effects.sort()
    context.record_change(EFFECTS_OF + command, effects or None)


def _canonical(effect: Effect) -> bytes:
    """Encode an effect with its sets and dicts sorted. Arguments that cannot be sorted are left out."""
    try:
        return msgspec.msgpack.encode((effect.name, effect.arguments), order="sorted")
    except TypeError:
        return effect.name.encode()


def _flags(mark: CommandMark, *, can_free: bool) -> tuple[str, ...]:
    """Return the Redis flags of a command. `can_free`: the machine has a command that is marked as freeing memory.
    Without one, refusing unmarked writes could leave no way to make room."""
    if mark.kind is not Kind.WRITE:
        return ("readonly",)
    uses_memory = can_free if mark.memory is None else mark.memory == "uses"
    return ("write", "denyoom") if uses_memory else ("write",)


def _declared_command(
    cls: type, attribute: str, function: Any, mark: CommandMark, flags: tuple[str, ...]
) -> tuple[Command, _Handler]:
    """Return the spec and the handler for one decorated method."""
    where = f"{cls.__name__}.{attribute}"
    # With a command `restore`, a restart would not load the snapshot.
    if (attribute in vars(Machine) and attribute not in _OPTIONAL_HOOKS) or attribute == "deadline_ms":
        raise DeclarationError(
            f"{where}: raftkv needs {attribute!r} itself. Give the method another name, and the command this one:"
            f" name={mark.name or attribute!r}"
        )
    signature = Signature.of(function, (mark.name or attribute).lower(), where)
    returns_nothing = signature.returns in (None, type(None))
    if returns_nothing and mark.kind is not Kind.WRITE:
        raise DeclarationError(f"{where}: a read must return something: annotate the type of its result")
    writes = mark.kind is Kind.WRITE
    text = (function.__doc__ or "").strip()
    spec = Command(
        name=signature.name,
        arity=signature.arity,
        kind=mark.kind,
        handler=function,
        flags=flags,
        categories=("@write" if writes else "@read",),
        keys=signature.keys,
        since=mark.since,
        group="generic",
        summary=text.partition("\n")[0].rstrip("."),
        arguments=signature.arguments,
        version=mark.version,
        check_arguments=signature.check_arguments,
    )
    return spec, _Handler(signature, function, writes, returns_nothing)


def _as_system_write(override: Callable[..., None]) -> Callable[..., None]:
    """Wrap a subclass's `handle_system_write`, so that it runs like a write command."""

    @functools.wraps(override)
    def handle_system_write(self: Machine, kind: str, content: Any, context: Context) -> None:
        def call(machine: Machine) -> None:
            override(machine, kind, content, context)

        if self._undo_log.is_open:  # through super()
            call(self)
            return
        object.__setattr__(self, "context", context)
        self._position = 0
        self._in_system_write = True
        try:
            self._execute(_Handler(_SYSTEM_WRITE, call, writes=True, answers_ok=True), [])
        finally:
            self._in_system_write = False

    return handle_system_write


# ---- blocking commands (`blocking.py`). These are no methods, because subclasses may have methods with any name


def _as_blocking(spec: Command, handler: _Handler, condition: Condition) -> tuple[Command, _Handler]:
    replace = msgspec.structs.replace
    flags = (*spec.flags, "blocking")
    categories = (*spec.categories, "@blocking")
    spec = replace(spec, flags=flags, categories=categories, wait_ms=condition.timeout_ms)
    evaluate = _Handler(handler.signature, condition.holds, writes=False, answers_ok=False)
    return spec, replace(handler, condition=evaluate)


def _waiting_part(machine: Machine) -> ConditionWaiting:
    if machine._wake_ups is None:
        machine._wake_ups = Dependencies(machine)
    proxy = machine._wake_ups.proxy

    def is_ready(argv: list[bytes]) -> bool:
        condition = machine._handlers[argv[0].lower()].condition
        assert condition is not None
        object.__setattr__(machine, "context", ReadContext(machine.time_ms))
        through_proxy = _Handler(
            condition.signature,
            lambda _, /, *arguments, **options: condition.call(proxy, *arguments, **options),
            False,
            False,
        )
        return machine._execute(through_proxy, argv) is not False

    return ConditionWaiting(machine._conditions_by_command, is_ready, machine._wake_ups)


def wake_all(machine: Machine) -> None:
    """Have all conditions evaluated again, because something has changed outside of a write."""
    if machine._wake_ups is not None:
        machine._wake_ups.wake_all()


def _serve_waiters(machine: Machine, context: Context) -> None:
    """Execute the blocked commands whose conditions hold, oldest first."""
    session = context.session
    for waiter in context.still_waiting():
        argv = waiter.command
        handler = machine._handlers.get(argv[0].lower()) if argv else None
        if handler is None or handler.condition is None or not handler.signature.fits(len(argv)):
            continue  # the entry comes from other code, which the change digests detect
        context.session = waiter.session
        has_ended, reply = _attempt(machine, handler, argv)
        if has_ended:
            context.serve(waiter.ticket, reply)
    context.session = session


def _attempt(machine: Machine, handler: _Handler, argv: list[bytes]) -> tuple[bool, Reply]:
    """Execute a command if its condition holds. Return whether a wait has ended, and the reply."""
    assert handler.condition is not None
    holds = machine._execute(handler.condition, argv)
    if isinstance(holds, Error):
        return True, holds
    if not holds:
        return False, None
    machine._in_blocking_command = True
    try:
        return True, machine._execute(handler, argv)
    finally:
        machine._in_blocking_command = False


@as_state_machine.register(Machine)
def _machine_with_all_methods(machine: Machine) -> StateMachine:
    """Return `machine` itself, unless one of its commands or fields has the name of a method of `StateMachine`, such as
    `info`. So `StateMachine` can get new methods, and all old machines still work."""
    kind = type(machine)
    own = {*marked_methods(kind), *kind._fields}
    names = {name for name in dir(StateMachine) if not name.startswith("_")}
    if not own & names:
        return machine
    others = {name: getattr(machine, name) for name in (names | {"name", "commands"}) - own}
    seen: StateMachine = type(kind.__name__, (StateMachine,), others | {"_declared_machine": machine})()
    return seen


_ON_TIME: Final = _Handler(Signature("on_time"), lambda machine: machine.on_time(), True, True)
"""`on_time` as a handler, so that a failure also undoes its changes."""

"""Lua values in Python, and the limit of a script's work.

    nil       None
    boolean   True, False
    number    float, always. No int may get into a script: 7 // 2 and 7.0 / 2 differ
    string    bytes
    table     Table
    function  a Python function, called with positional arguments. Missing ones are nil, more are ignored
    thread    Coroutine
    userdata  NULL only, which is `cjson.null`

**Results of a function.** A function returns its value. If it returns no value or several, it returns a Python `list`
of them. A list is never a Lua value itself. `first` and `all_of` read both forms.

**Steps.** All loops, calls and long operations of a script take steps from one iterator, `Runtime.steps`. When no step
is left, the script ends with `OutOfSteps`, which `pcall` does not catch. The count depends on nothing but the script
and its data, so every member stops at the same place. One step pays for a short loop iteration, and for at most about a
microsecond of other work (`Rules`). `benchmarks/script_steps.py` times each operation. Whatever can take long
or much memory must take its steps *before* it does the work. Running loops hold the iterator, so it is a chain of
slices: between two of them, the host can raise the limit and report progress.

**Memory.** Strings, tables and functions are counted when they are made (`Runtime.allocate`). Nothing is given back,
because members free memory at different moments. What takes less than `_BYTES_FOR_STEP` for a step need not be counted.
That would be too much with a raised limit, so such a script then counts what it may keep (`Runtime.counts_stored`).
"""

import sys
from collections.abc import Callable, Generator, Iterator
from itertools import chain, islice, repeat
from operator import length_hint
from typing import Any, Final, NamedTuple

import msgspec

from raftkv.compiled import has_compiled

Value = Any
"""None, bool, float, bytes, Table or a function."""

Function = Callable[..., Any]
BYTES_PER_STEP: Final = 64
"""How many bytes of a text are examined in one step, for instance by a pattern."""

ALLOCATED_BYTES_MAX: Final = 512 * 1024 * 1024
_BYTES_FOR_STEP: Final = 100
"""A script may allocate ALLOCATED_BYTES_MAX, or this much for each step of its limit if that is more."""

TEXT_BYTES: Final = 40
TABLE_BYTES: Final = 240
FIELD_BYTES: Final = 80
"""What is counted for a string beside its letters, for a table or function, and for each field of a table."""

SHORT_TEXT_BYTES: Final = 128
"""With `Runtime.counts_stored`, joining a shorter string is not counted, and each new field counts this much more."""
_DECODED_BYTES: Final = 48
"""About how much memory one step of decoding JSON or MessagePack fills."""

FIRST_SLICE_STEPS: Final = 10_000
_FIRST_SLICE: Final = (None,) * FIRST_SLICE_STEPS
_SLICE_STEPS: Final = 100_000

ELEMENT_STEPS: Final = 200
"""The steps that a script may need for each element of its input. A string may also need one for each byte."""
UNREPORTED_STEPS: Final = FIRST_SLICE_STEPS * ELEMENT_STEPS
"""How much input a script can read before `Runtime.on_read` is called."""

CALL_DEPTH_MAX: Final = 400
"""How many calls of Lua functions may be on the stack. The same on all members, and far below the depth
at which Python itself gives up: each of them needs up to three calls of Python."""

_FIRST_CALL_DEPTH_MAX: Final = 150
"""The same for the first rules."""


class Rules(NamedTuple):
    """What has changed since the first scripts. An old log entry runs with the rules of its time, and ends as it did.

    is_first: fewer calls may be inside each other, and `for` refuses the limit -inf.
    copied_bytes: how many bytes of a text are copied in one step.
    moved_elements: how many elements `table.insert`, `table.remove` and `unpack` move in one step.
    passed_values: how many values of `...` are passed on in one step.
    searched_bytes: how far `string.find` looks for a plain text before it takes steps again.
    counts_all: whether `Runtime.spend_newly` takes steps.
    steps_in_microsecond: how many steps of a script take about as long as one step of a command
        (`redis/engine/limits.py`).
    is_complete: there are coroutines, `load` and `loadstring`, a chain of tail calls may have any length, and `gsub`
        accepts an unfinished capture that it does not read.
    is_for_long_scripts: memory has a limit, long arrays are moved in a list (`list_fields.py`), `cmsgpack` copies long
        strings as fast as others do, and `Runtime.spend_slow` takes steps.
    has_short_numbers: numbers pass between scripts and commands in their shortest text, and not with 17 digits.
    """

    is_first: bool = False
    copied_bytes: int = 512
    moved_elements: int = 8
    passed_values: int = 128
    searched_bytes: int = 256
    counts_all: bool = True
    steps_in_microsecond: int = 1
    is_complete: bool = True
    is_for_long_scripts: bool = True
    has_short_numbers: bool = True


RULES: Final = Rules()
RULES_OF_VERSION_11: Final = Rules(is_for_long_scripts=False, has_short_numbers=False)
RULES_OF_VERSION_10: Final = RULES_OF_VERSION_11._replace(
    copied_bytes=64,
    moved_elements=4,
    passed_values=16,
    searched_bytes=sys.maxsize,
    counts_all=False,
    steps_in_microsecond=4,
    is_complete=False,
)
"""For log entries of version 10 of the Redis machine."""
LOADING_RULES: Final = RULES_OF_VERSION_10._replace(is_first=True)
"""For the code that loads a function library, in all versions."""


class LuaError(Exception):
    """An error of a script. `value` is what `pcall` returns: usually a text with its position, or any other value.

    level: how many Lua functions the error must still leave before it gets its position, as in `error(message, level)`.
        A Lua function that the error leaves counts it down. At 1 it puts its own position, such as
        `user_script:1: `, in front of the text, and sets 0. 0: the value is complete.
    line: the line of the innermost Lua function that the error has left, or 0.
    functions_left: how many Lua functions it has left.
    """

    def __init__(self, value: Value, level: int = 1) -> None:
        super().__init__(value)
        self.value = value
        self.level = level
        self.line = 0
        self.functions_left = 0


class LimitError(LuaError):
    """An error at a limit that Lua in Redis does not have, or only much later."""


class OutOfSteps(Exception):
    """The script has used up its steps. Nothing in the script can catch this."""


class OutOfMemory(OutOfSteps):
    """The script has allocated too much."""


NULL: Final = object()
"""The value of `cjson.null`: `type` says userdata, and it is true in conditions."""


class _Missing:
    """Stands for `true` or `false` as a table key: in Python, True equals 1.0."""


TRUE_KEY: Final = _Missing()
FALSE_KEY: Final = _Missing()


class Table(msgspec.Struct, eq=False):
    """A Lua table. It is a Struct because scripts make many tables, and a Struct is made in half the time.

    hash: key -> value. The keys `true` and `false` are TRUE_KEY and FALSE_KEY. Keys keep the order in which they were
        added, and `pairs` uses this order. A field that was set to nil stays as None until the table is walked again,
        so that a script may remove fields while it walks the table. `list_fields.py` has replacements for the dict.
    length: a border, as the operator # gives it: `hash[length]` is not None, and `hash[length + 1]` is None or missing.
        0 for an empty array.
    meta: the metatable, or None.
    """

    hash: dict[Any, Value] = msgspec.field(default_factory=dict)
    length: int = 0
    meta: Table | None = None
    _walk: tuple[list[Any], dict[Any, int]] | None = None  # all keys, and the place of each

    def get(self, key: Value) -> Value:
        """Return a field without metatables."""
        if key.__class__ is bool:
            key = TRUE_KEY if key else FALSE_KEY
        return self.hash.get(key)

    def set(self, key: Value, value: Value) -> None:
        """Set a field without metatables. Raises LuaError if the key is nil or not a number."""
        if key.__class__ is bool:
            key = TRUE_KEY if key else FALSE_KEY
        elif key is None:
            raise LuaError(b"table index is nil")
        elif key != key:
            raise LuaError(b"table index is NaN")
        fields = self.hash
        if value is not None:
            fields[key] = value
            if key == self.length + 1:
                length = self.length + 1
                while fields.get(length + 1) is not None:
                    length += 1
                self.length = length
        elif key in fields:
            fields[key] = None
            if key == self.length:
                length = self.length - 1
                while length and fields.get(length) is None:
                    length -= 1
                self.length = length

    def next(self, key: Value, spend: Callable[[int], None]) -> tuple[Value, Value] | None:
        """Return the field after `key`, or the first one after nil. None: there is none. Raises KeyError for a key that
        is not in the table. spend: takes steps, because a table with many removed fields needs longer."""
        if key is None:
            return self._first(spend)
        if key.__class__ is bool:
            key = TRUE_KEY if key else FALSE_KEY
        keys, places = self._walk or ([], {})
        is_known = len(self.hash) == len(places) and key in places
        # If `hash` lacks the key, the script has removed the field during its walk, and `_first` has forgotten it.
        if not is_known and key in self.hash:
            spend(len(self.hash) // 8)
            keys = list(self.hash)
            places = {each: place for place, each in enumerate(keys)}
            self._walk = keys, places
        start = places[key] + 1
        for place in range(start, len(keys)):
            found = keys[place]
            value = self.hash.get(found)
            if value is not None:
                spend((place - start) // 8)
                return shown_key(found), value
        spend((len(keys) - start) // 8)
        return None

    def _first(self, spend: Callable[[int], None]) -> tuple[Value, Value] | None:
        """Return the first field. If there are many removed fields in front of it, the table forgets them. This keeps a
        script fast that takes one field after the other with `next(t)`."""
        removed = 0
        key = None
        for field, value in self.hash.items():
            if value is not None:
                key = field
                break
            removed += 1
        spend(removed // 8)
        if removed > 16 and removed * removed > len(self.hash):
            spend(len(self.hash) // 8)
            self.hash = {each: value for each, value in self.hash.items() if value is not None}
        return None if key is None else (shown_key(key), self.hash[key])


class ReadonlyTable(Table):
    """A table that scripts cannot change, such as `string` and `_G`. Code that tests `value.__class__ is Table` before
    it changes a table therefore never changes this one."""

    def set(self, key: Value, value: Value) -> None:  # noqa: ARG002
        """Raise the error of redis-server."""
        raise LuaError(b"Attempt to modify a readonly table", 0)


class Coroutine:
    """A coroutine (`coroutines.py`).

    function: what it begins with.
    status: what `coroutine.status` returns.
    calls: its calls that are on the stack, from the outermost one. Each has the levels that it adds to `Runtime.depth`.
    is_at_limit: whether a `LimitError` has ended its last resumption.
    """

    __slots__ = ("calls", "function", "is_at_limit", "status")

    def __init__(self, function: Function) -> None:
        self.function = function
        self.status = b"suspended"
        self.is_at_limit = False
        self.calls: list[tuple[Generator[Any, Any, Any], int]] = []


def type_name(value: Value) -> bytes:
    """Return what the function `type` returns (manual 5.1)."""
    kind = value.__class__
    if kind is bytes:
        return b"string"
    if kind is float:
        return b"number"
    if kind is Table:
        return b"table"
    if value is None:
        return b"nil"
    if kind is bool:
        return b"boolean"
    if kind is ReadonlyTable:
        return b"table"
    return b"userdata" if value is NULL else b"thread" if kind is Coroutine else b"function"


def shown_key(key: Any) -> Value:
    """Return the key that a script sees for a key of `Table.hash`."""
    return key is TRUE_KEY if key.__class__ is _Missing else key


@has_compiled
def array(values: list[Value]) -> Table:
    """Make a table with the elements 1, 2, 3 ... There must be no nil among them. Each run of a script calls this for
    KEYS and ARGV."""
    count = len(values)
    if count == 1:
        return Table({1.0: values[0]}, 1)
    return Table(dict(zip(map(float, range(1, count + 1)), values, strict=True)) if count else {}, count)


def first(result: Any) -> Value:
    """Return the first value of a function's result."""
    if result.__class__ is list:
        return result[0] if result else None
    return result


def all_of(result: Any) -> list[Value]:
    """Return all values of a function's result."""
    return result if result.__class__ is list else [result]


_FEW_STEPS: Final = 8


def _spend_nothing(steps: int) -> None:
    """Take no steps."""


class Runtime:
    """What all functions of an engine share. There is one for each state machine, and it serves one script at a time.

    Library functions keep the runtime, and are made once. So they and compiled code read `steps` anew in each call.

    steps: every loop iteration and call takes one. Compiled code uses the iterator directly:
        ``for _ in steps: ... else: raise OutOfSteps``.
    steps_max, bytes_max: the limits of this run.
    depth: how many Lua functions are on the stack.
    random: the state of `math.random`. It begins with the same number on every member.
    text_meta: the metatable of all strings, `{__index = string}`. The engine sets it.
    kept: what library functions keep until the script ends, such as the settings of `cjson`.
    rules: those of this run.
    spend_newly: takes steps for work that only the newest rules count. Under older rules, it does nothing. Each library
        function that takes much longer than a loop iteration needs a step more.
    spend_slow: the same for `Rules.is_for_long_scripts`.
    on_long_run: called whenever the present slice has too few steps. It may call `extend`, and must not raise.
    on_read: gets the arguments of `note_read` once `unreported_steps` are used up.
    counts_stored: whether all that the script may keep is counted, and short temporary strings are not.
    field_bytes: what is counted for a field that is added to a table.
    free_decoding_steps: the tables from this many more steps of decoding are not counted. They stand for the input.
    """

    __slots__ = (
        "_counts_stored_after",
        "_first_depth",
        "_first_place",
        "_has_ended",
        "_needs_reset",
        "_slice",
        "_sliced",
        "bytes_left",
        "bytes_max",
        "counts_stored",
        "depth",
        "field_bytes",
        "free_decoding_steps",
        "kept",
        "on_long_run",
        "on_read",
        "random",
        "rules",
        "spend_newly",
        "spend_slow",
        "steps",
        "steps_max",
        "text_meta",
        "unreported_steps",
    )

    def __init__(self) -> None:
        self.depth = 0
        self.random = 0
        self.text_meta: Table | None = None
        self.kept: dict[str, Any] = {}
        self.on_long_run: Callable[[], None] = lambda: None
        self.on_read: Callable[[int, int], None] = lambda _steps, _size: None
        self.unreported_steps = UNREPORTED_STEPS
        self._reset(RULES)
        self._set_limits(0)
        self.begin(0, 0)

    def _reset(self, rules: Rules) -> None:
        self.rules = rules
        self.spend_newly = self.spend if rules.counts_all else _spend_nothing
        self.spend_slow = self.spend if rules.is_for_long_scripts else _spend_nothing
        self._first_depth = CALL_DEPTH_MAX - _FIRST_CALL_DEPTH_MAX if rules.is_first else 0
        self.counts_stored = False
        self.field_bytes = FIELD_BYTES
        self.free_decoding_steps = 0
        self._counts_stored_after = sys.maxsize
        self._chain_from(iter(_FIRST_SLICE))
        self._needs_reset = False
        """Whether a run has gone beyond its first slice, or has changed its limits. Others just rewind that slice."""

    def _set_limits(self, steps_max: int) -> None:
        self.steps_max = steps_max
        bytes_max = max(ALLOCATED_BYTES_MAX, steps_max * _BYTES_FOR_STEP)
        self.bytes_max = bytes_max if self.rules.is_for_long_scripts else sys.maxsize
        self._sliced = min(steps_max, FIRST_SLICE_STEPS)
        """The steps of all slices so far."""

        self._first_place = FIRST_SLICE_STEPS - self._sliced

    def begin(self, steps_max: int, seed: int, rules: Rules = RULES) -> None:
        """Begin the run of a script."""
        if self._needs_reset or rules is not self.rules:
            self._reset(rules)
            self._set_limits(steps_max)
        elif steps_max != self.steps_max:
            self._set_limits(steps_max)
        self._slice.__setstate__(self._first_place)
        self.bytes_left = self.bytes_max
        self.unreported_steps = UNREPORTED_STEPS
        self.depth = self._first_depth
        if self.kept:
            self.kept.clear()
        self.random = seed

    def _chain_from(self, first: Iterator[None]) -> None:
        self._slice: Any = first
        self.steps: Any = chain(first, chain.from_iterable(iter(self._next_slice, None)))
        self._has_ended = False

    def _next_slice(self) -> Iterator[None] | None:
        self._needs_reset = True
        self.on_long_run()
        if self._sliced >= self._counts_stored_after:
            self.count_stored_after(0)
        count = min(_SLICE_STEPS, self.steps_max - self._sliced)
        self._has_ended = not count
        self._sliced += count
        self._slice = repeat(None, count)
        return self._slice if count else None

    def steps_used(self) -> int:
        return self._sliced - self._slice.__length_hint__()  # type: ignore[no-any-return]

    def steps_left(self) -> int:
        return self.steps_max - self._sliced + length_hint(self._slice)

    def extend(self, steps: int, size: int) -> None:
        """Raise the limits of this run. Steps come too late once the script has missed one."""
        self._needs_reset = True
        if not self._has_ended:
            self.steps_max += steps
        self.bytes_max += size
        self.bytes_left += size

    def renew_steps(self, steps: int) -> None:
        """Set how many steps are left. Running loops would not notice, so call this only after the program."""
        self._sliced = self.steps_used()
        self.steps_max = self._sliced + steps
        self._chain_from(iter(()))
        self._needs_reset = True

    def use_up_steps(self) -> None:
        self.steps = self._slice = iter(())
        self._sliced = self.steps_max
        self._has_ended = self._needs_reset = True

    def count_stored_after(self, steps: int) -> None:
        """Turn `counts_stored` on with the first slice after this many steps."""
        self._counts_stored_after = steps
        self._needs_reset = True
        if steps <= 0:
            self.counts_stored = True
            self.field_bytes = FIELD_BYTES + SHORT_TEXT_BYTES

    def note_read(self, steps: int, size: int) -> None:
        """The script is about to get input that may need this many steps. `size`: its bytes, if it is a string."""
        self.unreported_steps -= steps
        if self.unreported_steps < 0:
            self.on_read(steps, size)

    def seed_random(self, seed: int) -> None:
        """Begin a new series of random numbers, as C's `srand48` does it."""
        self.random = (seed & 0xFFFFFFFF) << 16 | 0x330E

    def spend(self, steps: int) -> None:
        """Take several steps at once, before work that needs them. Raises OutOfSteps."""
        if steps <= 0:
            return
        if steps < _FEW_STEPS:  # this is the fastest way
            for _ in self.steps:
                steps -= 1
                if not steps:
                    return
            raise OutOfSteps
        if length_hint(self._slice) < steps:
            self.on_long_run()
            if self.steps_left() < steps:
                self.use_up_steps()
                raise OutOfSteps
        next(islice(self.steps, steps - 1, steps))

    def call(self, function: Value, *arguments: Value) -> Any:
        """Call a function for a library function, such as the comparison of `table.sort`. Takes a step. After an error,
        `pcall` sets `depth` back."""
        if not callable(function):
            function, arguments = self._call_handler(function), (function, *arguments)
        if self.depth >= CALL_DEPTH_MAX:
            raise LimitError(b"stack overflow")
        if next(self.steps, self) is self:
            raise OutOfSteps
        if len(arguments) >= 16:
            self.spend(len(arguments) // 16)
        self.depth += 1
        result = function(*arguments)
        self.depth -= 1
        return result

    @staticmethod
    def _call_handler(value: Value) -> Function:
        """Return the function `__call` of a table's metatable."""
        handler: Value = value.meta.get(b"__call") if isinstance(value, Table) and value.meta is not None else None
        if not callable(handler):
            raise LuaError(b"attempt to call a " + type_name(value) + b" value", 0)
        called: Function = handler
        return called

    def require_complete(self, what: str) -> None:
        """Raise LuaError if the rules of this run do not have this part of Lua."""
        if not self.rules.is_complete:
            raise LuaError(f"raftkv does not support {what} in scripts".encode())

    def spend_bytes(self, size: int) -> None:
        """Take the steps and the memory for copying a text of this size."""
        if size >= BYTES_PER_STEP:
            self.spend(size // self.rules.copied_bytes)
            self.allocate(size)

    def spend_reading(self, size: int) -> None:
        """Take the steps for going through a text of this size, of which no copy stays."""
        if size >= BYTES_PER_STEP:
            self.spend(size // self.rules.copied_bytes)

    def allocate(self, size: int) -> None:
        """Count bytes of memory before they are used. Raises OutOfMemory."""
        self.bytes_left -= size
        if self.bytes_left < 0:
            raise OutOfMemory

    def allocate_stored(self, size: int) -> None:
        """Like `allocate`, for memory that the steps bound well enough unless their limit was raised."""
        if self.counts_stored:
            self.allocate(size)

    def allocate_decoded(self, steps: int) -> None:
        """Like `allocate_stored`, for the tables that this many steps have decoded."""
        free = min(steps, self.free_decoding_steps)
        self.free_decoding_steps -= free
        self.allocate_stored((steps - free) * _DECODED_BYTES)

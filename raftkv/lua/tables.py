"""The library `table` of Lua 5.1 (manual section 5.5), with the functions that redis-server has."""

from collections.abc import Callable
from typing import Any, Final

from raftkv.compiled import has_compiled
from raftkv.lua.arguments import (
    NOTHING,
    function_argument,
    integer_argument,
    optional_integer,
    table_argument,
    text_argument,
    to_int,
)
from raftkv.lua.list_fields import COMPACT_LENGTH, CompactFields, ListFields, compacted
from raftkv.lua.numbers import to_text
from raftkv.lua.operations import less
from raftkv.lua.values import (
    Function,
    LuaError,
    Runtime,
    Table,
    Value,
    first,
    shown_key,
    type_name,
)

_CALLS_OF_SORT: Final = 3
"""How many more Python functions are on the stack while a comparison function runs. It may sort, too."""

_KEYS: Final = [*map(float, range(10_000))]
"""The keys of arrays. To make them anew takes nearly as long as to move the elements."""

_LONG_MOVE: Final = 128
"""A table in which so many elements are moved gets a `ListFields`."""
_MOVED_IN_LIST: Final = 512
"""How many elements such a table moves in one step."""

Less = Callable[[Value, Value], bool]
"""Whether the first value comes before the second one."""


def library(runtime: Runtime) -> dict[bytes, Function]:
    """Return the functions of `table`."""
    return {
        b"concat": _concat(runtime),
        b"getn": _getn,
        b"insert": _insert(runtime),
        b"maxn": _maxn(runtime),
        b"remove": _remove(runtime),
        b"setn": _setn,
        b"sort": _sort(runtime),
        **_walks(runtime),
    }


def _getn(table: Value = NOTHING, *_: Value) -> float:
    return float(table_argument(table, 1, "getn").length)


def _setn(table: Value = NOTHING, *_: Value) -> Value:
    table_argument(table, 1, "setn")
    raise LuaError(b"'setn' is obsolete")


def _maxn(runtime: Runtime) -> Function:
    def maxn(table: Value = NOTHING, *_: Value) -> float:
        fields = table_argument(table, 1, "maxn").hash
        runtime.spend(len(fields) // 8)
        return max([0.0, *(key for key, value in fields.items() if key.__class__ is float and value is not None)])

    return maxn


# Texts


def _concat(runtime: Runtime) -> Function:
    def concat(
        table: Value = NOTHING, separator: Value = None, start: Value = None, end: Value = None, *_: Value
    ) -> bytes:
        between = b"" if separator is None else text_argument(separator, 2, "concat")
        fields = table_argument(table, 1, "concat")
        begin = to_int(optional_integer(start, 3, "concat", 1))
        stop = to_int(optional_integer(end, 4, "concat", fields.length))
        # After this many places there must be one without a value, and this one is an error.
        stop = min(stop, begin + len(fields.hash))
        runtime.spend((stop - begin) // 4)
        get = fields.hash.get
        parts: list[Any] = [get(place) for place in range(begin, stop + 1)]
        numbers = 0
        for place, part in enumerate(parts):
            if part.__class__ is not bytes:
                if part.__class__ is not float:
                    kind = type_name(part).decode()
                    text = f"invalid value ({kind}) at index {begin + place} in table for 'concat'"
                    raise LuaError(text.encode())
                parts[place] = to_text(part)
                numbers += 1
        if numbers:
            runtime.spend_newly(numbers // 4)
        runtime.spend_bytes(sum(map(len, parts)) + len(between) * len(parts))
        return between.join(parts)

    return concat


# Adding and removing


def _insert(runtime: Runtime) -> Function:
    def insert(table: Value = NOTHING, *values: Value) -> list[Value]:
        fields = table_argument(table, 1, "insert")
        runtime.allocate(runtime.field_bytes)
        if len(values) == 1:
            place = fields.length + 1
            if fields.__class__ is Table and values[0] is not None and place + 1 not in fields.hash:
                key = float(place)
                if key == COMPACT_LENGTH:
                    fields.hash = compacted(fields.hash, fields.length)
                fields.hash[key] = values[0]  # what `set` does, but twice as fast
                fields.length = place
            else:
                fields.set(float(place), values[0])
            return []
        if len(values) != 2:
            raise LuaError(b"wrong number of arguments to 'insert'")
        place = to_int(integer_argument(values[0], 2, "insert"))
        _shift(runtime, fields, place, fields.length, 1)
        fields.set(float(place), values[1])
        return []

    return insert


def _remove(runtime: Runtime) -> Function:
    def remove(table: Value = NOTHING, place: Value = None, *_: Value) -> Any:
        fields = table_argument(table, 1, "remove")
        length = fields.length
        at = to_int(optional_integer(place, 2, "remove", length))
        if not 1 <= at <= length:
            return []
        removed = fields.get(at)
        _shift(runtime, fields, at + 1, length, -1)
        fields.set(float(length), None)
        return removed

    return remove


def _shift(runtime: Runtime, table: Table, start: int, end: int, way: int) -> None:
    """Move the elements from `start` to `end` by one place, up or down."""
    if start > end:
        return
    fields: Any = table.hash
    wants_list = runtime.rules.is_for_long_scripts and (end - start >= _LONG_MOVE or fields.__class__ is ListFields)
    if wants_list and start >= 1 and table.__class__ is Table and _shift_in_list(runtime, table, start, end, way):
        return
    runtime.spend((end - start) // runtime.rules.moved_elements)
    runtime.spend_newly(2)
    if table.__class__ is not Table:
        raise LuaError(b"Attempt to modify a readonly table", 0)
    get = fields.get
    if start >= 1:
        if way > 0:
            table.set(float(end + 1), get(end))
            end -= 1
        if fields.__class__ is dict and move_elements(fields, start, end, way):
            return
        if fields.__class__ is CompactFields and fields.move_elements(start, end, way):
            return
    runtime.spend_newly((end - start) // 2)
    values = [get(place) for place in range(start, end + 1)]
    # The last one first, so that the length is found only once.
    for place in range(end, start - 1, -1) if way > 0 else range(start, end + 1):
        table.set(float(place + way), values[place - start])


def _shift_in_list(runtime: Runtime, table: Table, start: int, end: int, way: int) -> bool:
    """Do what `_shift` does, in a `ListFields`. If the array has gaps, move nothing, and return False."""
    fields: Any = table.hash
    if fields.__class__ is not ListFields or len(fields.elements) < end:
        runtime.spend(len(fields) // 2)
        fields = ListFields(fields)
        if len(fields.elements) < end:
            return False
        table.hash = fields
    runtime.spend(4 + (len(fields.elements) - start) // _MOVED_IN_LIST)
    if way > 0:
        table.set(float(end + 1), fields.get(end))
        end -= 1
    if start <= end:
        fields.move(start, end, way)
    return True


@has_compiled
def move_elements(fields: dict[Any, Value], start: int, end: int, way: int) -> bool:
    """Move the elements from `start` to `end` by one place, where other elements are. If one is missing, move none, and
    return False. Speed matters: queues in tables move all elements again and again."""
    values = [*map(fields.get, _keys(start, end))]
    if None in values:
        return False
    fields.update(zip(_keys(start + way, end + way), values, strict=True))
    return True


def _keys(start: int, end: int) -> list[float]:
    """Return the keys of the elements from `start` to `end`."""
    if start >= 0 and end < len(_KEYS):
        return _KEYS[start : end + 1]
    return [*map(float, range(start, end + 1))]


# Walking


def _walks(runtime: Runtime) -> dict[bytes, Function]:
    def foreach(table: Value = NOTHING, function: Value = NOTHING, *_: Value) -> Any:
        """Call the function with each key and value, until it returns something."""
        fields = table_argument(table, 1, "foreach")
        function_argument(function, 2, "foreach")
        runtime.spend(len(fields.hash) // 8)
        for key in list(fields.hash):
            value = fields.hash.get(key)
            if value is not None:
                result = first(runtime.call(function, shown_key(key), value))
                if result is not None:
                    return result
        return []

    def foreachi(table: Value = NOTHING, function: Value = NOTHING, *_: Value) -> Any:
        fields = table_argument(table, 1, "foreachi")
        function_argument(function, 2, "foreachi")
        for place in range(1, fields.length + 1):
            result = first(runtime.call(function, float(place), fields.hash.get(place)))
            if result is not None:
                return result
        return []

    return {b"foreach": foreach, b"foreachi": foreachi}


# Sorting


def _sort(runtime: Runtime) -> Function:
    def default_less(left: Value, right: Value) -> bool:
        runtime.spend(1)
        if left.__class__ is bytes:
            runtime.spend_reading(len(left))
        try:
            return less(runtime, left, right)
        except LuaError as error:
            error.level = 0
            raise

    def sort(table: Value = NOTHING, function: Value = None, *_: Value) -> list[Value]:
        """Sort the array in place. Equal elements get the same order as in redis-server."""
        fields = table_argument(table, 1, "sort")
        length = fields.length
        if function is not None:
            function_argument(function, 2, "sort")
        if length < 2:
            return []
        if fields.__class__ is not Table:
            raise LuaError(b"Attempt to modify a readonly table", 0)
        runtime.spend(length // 2)
        get = fields.hash.get
        values: list[Any] = [get(place) for place in range(length + 2)]
        if function is None and _is_simple(runtime, values[1:-1]):
            values[1:-1] = sorted(values[1:-1])
            _write_back(fields, values, length)
            return []

        def by_function(left: Value, right: Value) -> bool:
            result = first(runtime.call(function, left, right))
            return result is not None and result is not False

        runtime.depth += _CALLS_OF_SORT
        try:
            _quicksort(values, 1, length, default_less if function is None else by_function)
        finally:  # After an error, redis-server leaves the array partly sorted, too.
            runtime.depth -= _CALLS_OF_SORT
            _write_back(fields, values, length)
        return []

    return sort


def _is_simple(runtime: Runtime, values: list[Any]) -> bool:
    """Whether all values are numbers, or all are texts. Then Python can sort them, because no one can tell equal ones
    apart."""
    if values[0].__class__ is bytes and all(value.__class__ is bytes for value in values):
        runtime.spend_reading(sum(map(len, values)))
        return True
    return all(value.__class__ is float and value == value for value in values)


def _write_back(table: Table, values: list[Value], length: int) -> None:
    if table.length == length and None not in values[1:-1]:
        table.hash.update(zip(map(float, range(1, length + 1)), values[1:-1], strict=True))
        return
    # A comparison function that contradicts itself may have moved an element to the place after the last one.
    for place in range(1, length + 2):
        table.set(float(place), values[place])


def _quicksort(values: list[Value], low: int, high: int, is_less: Less) -> None:
    """Sort `values[low:high + 1]` with the same comparisons and exchanges as Lua 5.1. So elements that are equal for
    the comparison function get the same order, and a function that contradicts itself gives the same error.

    There are no nested calls. A comparison function may sort, too, and Python limits how deeply calls are nested.
    """
    later = [(low, high)]
    while later:
        low, high = later.pop()
        while low < high:
            middle = _partition(values, low, high, is_less)
            if middle is None:
                break
            # The smaller part comes first, so the list `later` stays short.
            if middle - low < high - middle:
                later.append((middle + 1, high))
                high = middle - 1
            else:
                later.append((low, middle - 1))
                low = middle + 1


def _partition(values: list[Value], low: int, high: int, is_less: Less) -> int | None:
    """Move smaller elements to the left and greater ones to the right of an element. Return the place of this element,
    or None if there were so few elements that all are sorted now."""

    def swap(left: int, right: int) -> None:
        values[left], values[right] = values[right], values[left]

    # Put the median of three elements in the middle.
    if is_less(values[high], values[low]):
        swap(low, high)
    if high - low == 1:
        return None
    middle = (low + high) // 2
    if is_less(values[middle], values[low]):
        swap(middle, low)
    elif is_less(values[high], values[middle]):
        swap(middle, high)
    if high - low == 2:
        return None
    pivot = values[middle]
    swap(middle, high - 1)
    left, right = low, high - 1
    while True:
        left += 1
        while is_less(values[left], pivot):
            if left > high:
                raise LuaError(b"invalid order function for sorting")
            left += 1
        right -= 1
        while is_less(pivot, values[right]):
            if right < low:
                raise LuaError(b"invalid order function for sorting")
            right -= 1
        if right < left:
            break
        swap(left, right)
    swap(high - 1, left)
    return left

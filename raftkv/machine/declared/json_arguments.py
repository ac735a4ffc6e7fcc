"""An argument whose type is a list, a tuple, a dict or a class with fields travels as JSON.

The log keeps it, so its fields have their stored names (`schemas/declarations.py`). Every member parses it, so the
result and the errors must not depend on the stack, on a clock, or on the wording of a version of msgspec.
"""

import math
import re
from decimal import Decimal
from itertools import accumulate
from typing import Any, Final

import msgspec
from msgspec import inspect

from raftkv.commands.numbers import INT64_MAX, INT64_MIN
from raftkv.commands.refusals import NOT_AN_INTEGER, Refused
from raftkv.commands.replies import Error
from raftkv.machine.declared.class_fields import is_typed_dict
from raftkv.machine.declared.records import adapter_for, declared_class, from_record, record_type
from raftkv.machine.declared.standard_types import check_offsets, require_encodable, scalars_in
from raftkv.machine.schemas.codec import Codec
from raftkv.machine.schemas.declarations import removed_names
from raftkv.machine.schemas.factories import has_constant_default
from raftkv.machine.schemas.layouts import ClassLayout, ClassType, alternatives_of, bare, layout_of

JSON_BYTES_MAX: Final = 128 * 1024
"""Every member checks each item in Python."""

JSON_DEPTH_MAX: Final = 32
DECIMAL_DIGITS_MAX: Final = 1000
"""On each side of the point. `int(Decimal("1E+999999"))` would block every member for seconds."""

DECIMAL_TEXT: Final = re.compile(rb"[+-]?(\d++\.?\d*+|\.\d++)([eE][+-]?\d{1,9})?")
"""Python also accepts spaces, underscores, and the digits of its version of Unicode."""

_NOT_A_BRACKET: Final = re.compile(rb'"(?:[^"\\]++|\\.)*"?|[^][{}"]++', re.DOTALL)
_decode_untyped: Final = msgspec.json.Decoder(float_hook=msgspec.Raw).decode  # a float would round a Decimal


class JsonArgument(Codec):
    def __init__(self, annotation: Any) -> None:
        """Raises TypeError."""
        self._adapter = adapter_for(annotation, "argument")
        annotation = record_type(annotation, "argument")
        self._info = info = inspect.type_info(annotation)
        require_encodable(info)
        super().__init__([info])
        self.accepted = _classes_of(bare(info))
        self._decode = msgspec.json.Decoder(annotation).decode
        self._needed = {
            layout.cls: [name for name, field in layout.fields.items() if not has_constant_default(field)]
            for layout in self._layouts.values()
        }

    def encode(self, value: Any) -> bytes:
        """Return the argument for a typed call. Raises TypeError or ValueError."""
        if self._adapter is not None:
            value = self._adapter.to_record(value)
        check_offsets(value, is_text=True)
        if any(isinstance(each, float) and not math.isfinite(each) for each in scalars_in(value)):
            raise ValueError("JSON has no infinity and no NaN")
        return msgspec.json.encode(self.stored(value))

    def convert(self, text: bytes) -> Any:
        """Decode a client's JSON into the parameter's type. Raises Refused."""
        if len(text) > JSON_BYTES_MAX or _depth(text) > JSON_DEPTH_MAX:
            raise Refused(Error(f"ERR JSON may have up to {JSON_BYTES_MAX} bytes and {JSON_DEPTH_MAX} levels"))
        try:
            value = self._decode(msgspec.json.encode(self.loaded(_decode_untyped(text), self._info)))
            for each in scalars_in(value):
                check_number(each)
            return value if self._adapter is None else from_record(value)
        except msgspec.ValidationError as error:
            path = re.search(r"`(\$[^`]*)`$", str(error))
            raise Refused(Error(f"ERR JSON has an invalid value at {path[1] if path else '$'!a:.200}")) from None
        except msgspec.DecodeError, UnicodeDecodeError:
            raise Refused(Error("ERR value is not valid JSON")) from None

    def loaded(self, data: Any, info: inspect.Type) -> Any:
        """Like the base method, but check the text of each Decimal before Python parses it."""
        if isinstance(data, str):
            is_decimal = any(isinstance(each, inspect.DecimalType) for each in alternatives_of(info))
            if is_decimal and not DECIMAL_TEXT.fullmatch(data.encode()):
                raise Refused(Error("ERR a Decimal must be finite and in ASCII digits, such as 19.99"))
        elif isinstance(data, dict):
            for each in alternatives_of(info):
                if isinstance(each, inspect.DictType):
                    for key in data:
                        self.loaded(key, each.key_type)
        return super().loaded(data, info)

    def loaded_fields(self, data: Any, layout: ClassLayout) -> Any:
        """msgspec would ignore a misspelled field, and call a factory such as `uuid4` for a missing one."""
        known = [*(layout.tag or ())[:1], *layout.fields]
        given = known[: len(data)] if layout.is_array else data
        if len(given) < len(data) or any(name not in removed_names(layout.cls) for name in {*given} - {*known}):
            raise Refused(Error(f"ERR JSON has an unknown field; the fields are {', '.join(known)}"))
        for name in self._needed[layout.cls]:
            if name not in given:
                raise Refused(Error(f"ERR JSON lacks the field {name}"))
        return super().loaded_fields(data, layout)


def _classes_of(info: inspect.Type) -> tuple[type, ...]:
    """Return the classes of the values that a typed call may pass."""
    if not isinstance(info, ClassType):
        return (dict,) if isinstance(info, inspect.DictType) else (list, tuple)
    cls = declared_class(layout_of(info).cls)
    return (dict,) if is_typed_dict(cls) else (cls,)


def _depth(text: bytes) -> int:
    return max(accumulate(1 if bracket in b"[{" else -1 for bracket in _NOT_A_BRACKET.sub(b"", text)), default=0)


def check_number(value: Any) -> None:
    """Raise Refused if a client must not send this value."""
    if type(value) is int and not INT64_MIN <= value <= INT64_MAX:
        raise Refused(NOT_AN_INTEGER)
    if type(value) is Decimal and not (
        value.is_finite() and max(value.adjusted() + 1, -int(value.as_tuple().exponent)) <= DECIMAL_DIGITS_MAX
    ):
        raise Refused(Error(f"ERR a Decimal must be finite, with up to {DECIMAL_DIGITS_MAX} digits on each side"))

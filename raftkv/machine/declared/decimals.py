"""Keeps a thread's decimal context, which any library can change, out of the replicated state.

The context decides the precision and rounding of arithmetic, whether invalid text becomes NaN, and whether an exponent
is written as E or e. Only code that stores or takes a Decimal pays for a fixed one.
"""

import decimal
import functools
import logging
from collections.abc import Callable, Iterable
from typing import Any, Final

import msgspec
from msgspec.inspect import DecimalType

from raftkv.machine.declared.records import record_type
from raftkv.machine.declared.standard_types import contains

_DEFAULT: Final = decimal.Context(
    prec=28,
    rounding=decimal.ROUND_HALF_EVEN,
    Emin=-999_999,
    Emax=999_999,
    capitals=1,
    clamp=0,
    flags=[],
    traps=[decimal.InvalidOperation, decimal.DivisionByZero, decimal.Overflow],
)
"""Python's defaults. `decimal.DefaultContext` has them, too, but can be changed."""

_encode: Final = msgspec.msgpack.Encoder().encode
_log: Final = logging.getLogger("raftkv.machine")


def in_default_context[**P, R](function: Callable[P, R]) -> Callable[P, R]:
    @functools.wraps(function)
    def call(*arguments: P.args, **options: P.kwargs) -> R:
        with decimal.localcontext(_DEFAULT):
            return function(*arguments, **options)

    return call


def needs_default_context(owner: str, annotations: Iterable[Any]) -> bool:
    """Whether these types have a Decimal. Warns if the program seems to expect another context."""
    if not any(contains(record_type(each, "value"), DecimalType) for each in annotations):
        return False
    present = decimal.getcontext()
    if (present.prec, present.rounding) != (_DEFAULT.prec, _DEFAULT.rounding):
        _log.warning("%s ignores this process's decimal context. Use decimal.localcontext() inside a command", owner)
    return True


def encode(value: Any) -> bytes:
    """Return the same MessagePack in any context."""
    return _encode(value) if decimal.getcontext().capitals else in_default_context(_encode)(value)

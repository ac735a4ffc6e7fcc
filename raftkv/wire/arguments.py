"""Tools for programs that use hiredis to speak to a server: commands as bytes, and a mark for "no reply yet"."""

from collections.abc import Sequence
from typing import Final

Argument = bytes | str | int | float
"""One argument of a command, as a program gives it. The command's name counts as the first."""


def encode_arguments(args: Sequence[Argument]) -> list[bytes]:
    """The arguments as bytes. Raises TypeError for an argument of another type: there is no obvious way to write it."""
    return [_encode_argument(arg) for arg in args]


def _encode_argument(arg: Argument) -> bytes:
    if isinstance(arg, bytes):
        return arg
    if isinstance(arg, str):
        return arg.encode()
    if isinstance(arg, bool) or not isinstance(arg, int | float):
        raise TypeError(f"a command's words are bytes, str, int or float, not {type(arg).__name__}")
    return repr(arg).encode()


NOTHING_YET: Final = sentinel("NOTHING_YET")
"""Give this to `hiredis.Reader` as `notEnoughData`. The reader then returns it while there is no whole reply. By
default it returns False, which is also a RESP3 value."""

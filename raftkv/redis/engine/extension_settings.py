"""The settings that extensions declare. CONFIG SET changes them on all members, as it does thresholds."""

from collections.abc import Container
from typing import NamedTuple

import msgspec

from raftkv.commands.numbers import parse_integer


class SettingRange(NamedTuple):
    """A setting is an integer from 1 to `maximum`."""

    default: int
    maximum: int


class ExtensionSettings(msgspec.Struct, array_like=True, tag="extension settings"):
    """The snapshot record of `Keyspace.extension_settings`."""

    values: dict[str, int]


def take_settings(declared: Container[str], args: list[bytes]) -> dict[str, int]:
    """Remove these settings from the names and values of a CONFIGURE command, and return them."""
    taken = {}
    for at in reversed(range(0, len(args) - 1, 2)):
        name, value = args[at].decode(errors="replace"), parse_integer(args[at + 1])
        if name in declared and value is not None:
            taken[name] = value
            del args[at : at + 2]
    return taken

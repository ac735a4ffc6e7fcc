"""Publishes what happens to keys, for keyspace notifications. `raftkv/redis/notifications.py` has the whole story."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

import msgspec

from raftkv.machine.interface import Context

CLASSES: Final = "g$lshzxetdnm"
"""generic, string, list, set, hash, sorted set, expired, evicted, stream, module, new key, missing key"""

IN_ALL: Final = "g$lshzxetd"
"""The classes that the letter A stands for."""


class StreamSetting(msgspec.Struct, array_like=True, frozen=True, gc=False, tag="notify-stream"):
    """Which events are added to a stream (`redis/change_stream.py`). It is a part of the state, and a record of
    snapshots.

    text: the name of the stream, and patterns of keys. Empty: there is no such stream.
    length_max: older entries are deleted. 0: never.
    lost: how many entries could not be added.
    """

    text: bytes = b""
    length_max: int = 1_000_000
    lost: int = 0


class Notifier:
    """Publishes the events of the wanted classes.

    flags: the value of the setting, in the letters of Redis.
    on_read: takes channel and message of an event that a read has caused.
    """

    def __init__(self, flags: str, on_read: Callable[[bytes, bytes], None]) -> None:
        self._on_read = on_read
        self._letters = frozenset(flags.replace("A", IN_ALL))
        self.is_heard = bool(flags)
        self.entry: Context | None = None
        """The entry that is being executed, or None while reads are answered."""

        self.unrecorded: list[tuple[bytes, int, bytes]] | None = None
        """Events that the stream of changes has not seen yet: (name, number of the database, key). None: there is no
        such stream."""

        self.touched: dict[tuple[int, bytes], list[bool]] = {}
        """(number of the database, key) -> for each change of it by the present command so far, whether the key was
        there before."""

        self.told: list[tuple[str, bytes, int, bytes]] = []
        """Events that the present command has told so far: (class, name, number of the database, key)."""

    def wants(self, letter: str) -> bool:
        """Whether somebody may want to hear of events of this class."""
        return letter in self._letters

    def publish(self, letter: str, event: bytes, number: int, key: bytes) -> None:
        """Tell that an event of the class `letter` has happened to a key in database `number`."""
        if letter not in self._letters:
            return
        publish = self._on_read if self.entry is None else self.entry.publish
        if "K" in self._letters:
            publish(b"__keyspace@%d__:%b" % (number, key), event)
        if "E" in self._letters:
            publish(b"__keyevent@%d__:%b" % (number, event), key)

    def on_removed(self, event: bytes, number: int, key: bytes) -> None:
        """A key was removed, but not by the present command: its time was over, or it was evicted."""
        self.touched.pop((number, key), None)
        if self.unrecorded is not None:
            self.unrecorded.append((event, number, key))

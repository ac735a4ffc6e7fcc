"""Publishes what happens to keys, for keyspace notifications. `raftkv/redis/notifications.py` has the whole story."""

from collections.abc import Callable, Iterator, Sequence
from typing import Final

import msgspec

from raftkv.machine.interface import Context

IN_ALL: Final = "g$lshzxetda"
"""The classes that the letter A stands for: generic, string, list, set, hash, sorted set, expired, evicted, stream,
module, array."""

NOT_IN_ALL: Final = "nocKEmSTIV"
"""The other letters, in the order of Redis. Classes: n new key, o overwritten, c type changed, m missing key. Kinds of
channels: K and E for keys; S, T, I and V for fields of hashes."""

_WITHOUT_COMMANDS: Final = frozenset("KESTIVxe")
"""The kinds of channels, and the classes of expired and evicted keys."""

NAMED_FIELDS_MAX: Final = 10_000
"""If more fields of a hash expire together with its key, the event does not name them. To name a million fields would
stop all members."""

_ITEM_KEY_BYTES_MAX: Final = 1024
"""No channel has a longer name. A copy of a huge key for each field would fill the memory."""

KeyEvent = tuple[str, bytes, int, bytes, Sequence[bytes]]
"""(letter of the class, name, number of the database, key, the fields of a hash that it concerns)"""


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


def concerns_commands(flags: str) -> bool:
    """Whether these letters ask for events of commands, and not only for those of expired and evicted keys."""
    return not _WITHOUT_COMMANDS.issuperset(flags)


class Notifier:
    """Publishes the events of the wanted classes.

    flags: the value of the setting, in the letters of Redis.
    on_read: takes channel and message of an event that a read has caused.
    """

    def __init__(self, flags: str, on_read: Callable[[bytes, bytes], None]) -> None:
        self._on_read = on_read
        self._letters = frozenset(flags.replace("A", IN_ALL))
        self.is_heard = bool(flags)
        self.wants_commands = concerns_commands(flags)
        self.entry: Context | None = None
        """The entry that is being executed, or None while reads are answered."""

        self.unrecorded: list[KeyEvent] | None = None
        """Events that the stream of changes has not seen yet. None: there is no such stream."""

        self.touched: dict[tuple[int, bytes], list[str]] = {}
        """(number of the database, key) -> for each change of it by the present command so far, the type of the key
        before it, as TYPE replies it."""

        self.told: list[KeyEvent] = []
        """Events that the present command has told so far."""

        self.deleted_fields: Sequence[bytes] = ()
        """The fields that the last HDEL has found."""

    def wants(self, letter: str) -> bool:
        """Whether somebody may want to hear of events of this class."""
        return letter in self._letters

    def wants_any(self, letters: str) -> bool:
        return not self._letters.isdisjoint(letters)

    def publish(self, letter: str, event: bytes, number: int, key: bytes, fields: Sequence[bytes] = ()) -> None:
        """Tell that an event of the class `letter` has happened to a key in database `number`."""
        if letter not in self._letters:
            return
        publish = self._on_read if self.entry is None else self.entry.publish
        if "K" in self._letters:
            publish(b"__keyspace@%d__:%b" % (number, key), event)
        if "E" in self._letters:
            publish(b"__keyevent@%d__:%b" % (number, event), key)
        if fields and not self._letters.isdisjoint("STIV"):
            for channel, message in self._about_fields(event, number, key, fields):
                publish(channel, message)

    def _about_fields(
        self, event: bytes, number: int, key: bytes, fields: Sequence[bytes]
    ) -> Iterator[tuple[bytes, bytes]]:
        """Yield (channel, message). Each field has its length before it, because a name may contain any byte."""
        listed = b",".join([b"%d:%b" % (len(field), field) for field in fields])
        if "S" in self._letters:
            yield b"__subkeyspace@%d__:%b" % (number, key), b"%b|%b" % (event, listed)
        if "T" in self._letters:
            yield b"__subkeyevent@%d__:%b" % (number, event), b"%d:%b|%b" % (len(key), key, listed)
        if "I" in self._letters and b"\n" not in key and len(key) < _ITEM_KEY_BYTES_MAX:
            yield from ((b"__subkeyspaceitem@%d__:%b\n%b" % (number, key, field), event) for field in fields)
        if "V" in self._letters:
            yield b"__subkeyspaceevent@%d__:%b|%b" % (number, event, key), listed

    def on_removed(self, event: KeyEvent) -> None:
        """A key or its fields were removed, but not by the present command: their time was over, or it was evicted."""
        self.touched.pop(event[2:4], None)
        if self.unrecorded is not None:
            self.unrecorded.append(event)

"""Commands that raftkv itself puts into the log on behalf of a client, such as EXEC for a transaction.

Clients cannot send these commands, because no command table has them. If a client sends EXEC, its connection makes the
internal command from the queued ones. Those that contain other commands are made and read by `envelope.py`.
"""

from collections.abc import Mapping, Sequence
from typing import Final

import msgspec

from raftkv.commands.command import Scope
from raftkv.commands.replies import Error

EXEC: Final = b"EXEC"
WATCH: Final = b"WATCH"
MALFORMED: Final = Error("ERR malformed transaction; nothing was carried out")
"""The reply to an internal EXEC that cannot be decoded."""


class KeyCondition(msgspec.Struct, array_like=True, frozen=True, gc=False):
    """An option of a client's EXEC: IFEQ or IFNE with its text, NX, or XX."""

    option: bytes
    text: bytes = b""


WatchStamp = tuple[int, bytes, int | KeyCondition]
"""(database, key, stamp). The stamp is the version that WATCH replied: see `redis/engine/watches.py`. A condition takes
its place, so that its key is routed, locked and checked like a watched one."""


class PinnedLimits(msgspec.Struct, array_like=True, frozen=True, gc=False):
    """The limits that CONFIG SET can change: `ScriptStore.steps_max` and `Keyspace.extension_settings`.

    stream: the value of `notify-stream`, whose entries take steps of a script.
    """

    steps_max: int | None
    extension_settings: dict[str, int]
    stream: bytes


class Pin(msgspec.Struct, array_like=True, frozen=True, gc=False):
    """The times, the seed and the limits that a transaction has instead of those of its entry (`redis/pinning.py`).

    limits: None before PINNED_LIMITS_SINCE.
    """

    time_ms: int
    date_ahead_ms: int
    date_lag_ms: int
    script_time_us: int
    seed: int
    limits: PinnedLimits | None = None


class WatchedTransaction(msgspec.Struct, array_like=True):
    """The argument of the internal command EXEC.

    databases: position in `commands` -> number of its database, if that is not 0.
    watched: the transaction is executed only if none of these keys has changed, and all conditions hold.
    """

    commands: list[list[bytes]]
    databases: dict[int, int]
    watched: list[WatchStamp]
    pin: Pin | None = None


_encode: Final = msgspec.msgpack.Encoder().encode
decode_transaction: Final = msgspec.msgpack.Decoder(WatchedTransaction).decode


def exec_command(
    commands: list[list[bytes]], databases: dict[int, int], watched: list[WatchStamp], pin: Pin | None = None
) -> list[bytes]:
    """Make the internal command for a transaction. Its reply is the array of replies, or NULL_ARRAY if a watched key
    has changed."""
    fields = commands, databases, watched
    if pin is None:  # older members have no such field
        return [EXEC, _encode(fields)]
    # A vote stores these bytes, so until the pin has limits, they must be those of 0.17.0.
    return [EXEC, _encode((*fields, pin if pin.limits is not None else msgspec.structs.astuple(pin)[:-1]))]


def keeping_watches(watched: list[WatchStamp]) -> list[WatchStamp]:
    """Mark watches that EXEC is to check without releasing them. The mark is a negative stamp."""
    return [(database, key, -abs(stamp) if isinstance(stamp, int) else stamp) for database, key, stamp in watched]


def watch_command(keys: list[bytes]) -> list[bytes]:
    """Make the internal command for WATCH. Its reply is the stamp for these keys."""
    return [WATCH, *keys]


REWATCH: Final = b"REWATCH"
"""Marks a WATCH that lasts a little longer. Only raftkv 0.5.0 sends it."""

PROVISIONAL: Final = b"PROVISIONAL"
"""Marks a WATCH that needs no log entry (`provisional_watches.py`). If it takes none, its stamp is negated."""

ON_BEHALF: Final = b"ONBEHALF"
"""Its argument is the ticket of a client (`Context.origin`). A machine knows it from `Changes.knows_origins_since`."""

LIMITED: Final = b"LIMITED"
"""Runs a script with the permissions of its user. Its argument has the rules without passwords (`acl/rules.py`), and
not only the user's name. So every member decides alike, and the state machine need not know the users."""

WITH_MESSAGES: Final = b"WITHMESSAGES"
"""Runs a script, and replies its reply and an array of (channel, message, whether it is from SPUBLISH)."""

WITH_READS: Final = b"WITHREADS"
"""Runs a script, and replies its reply and the undeclared keys that it has read. An error stays as it is."""

ON_COPIES: Final = b"ONCOPIES"
"""Marks a write in a branch of a round. Its argument is `CommandNeeds`. It is never executed: the sequencer replaces it
with EFFECTS (`redis/copies/`)."""

EFFECTS: Final = b"EFFECTS"
"""Its arguments are `GroupEffects` and, for statistics, the name of the client's command."""

COPY_KEYS: Final = b"COPYKEYS"
"""An internal read. Its arguments are a limit in bytes, and keys. It replies their copies in MessagePack."""


class KeyNeed(msgspec.Struct, array_like=True, frozen=True):
    """What a command has to know of a key, beside its type and TTL.

    ends: this many elements from each end of a list or sorted set. names: members, or groups of a stream.
    """

    is_whole: bool = False
    ends: int = 0
    names: tuple[bytes, ...] = ()

    @classmethod
    def total(cls, needs: Sequence[KeyNeed]) -> KeyNeed:
        names = tuple(name for each in needs for name in each.names)
        return cls(any(each.is_whole for each in needs), sum(each.ends for each in needs), names)


class CommandNeeds(msgspec.Struct, array_like=True, frozen=True):
    """What one command needs of its keys. position: of the command in its transaction. keys: those in one group."""

    position: int
    keys: dict[bytes, KeyNeed]


decode_needs: Final = msgspec.msgpack.Decoder(CommandNeeds).decode

AWAIT: Final = b"AWAIT"
"""Waits like the blocking command inside it, which has one key, but takes nothing. It replies the key's length."""

ON_SHARD: Final = b"ONSHARD"
"""Marks a command without keys that covers the keys of one group. Its argument is the group's number."""

AS_REPLICA: Final = b"ASREPLICA"
"""Marks a script whose writes get -READONLY. Its argument is empty."""

PUT_BACK: Final = b"PUTBACK"
"""Marks a write that requeues what was popped for a client that is gone. Its argument is the client's ticket."""

WRAPPERS: Final = frozenset(
    {
        ON_BEHALF,
        ON_COPIES,
        WITH_MESSAGES,
        WITH_READS,
        ON_SHARD,
        AS_REPLICA,
        LIMITED,
        REWATCH,
        PROVISIONAL,
        AWAIT,
        PUT_BACK,
    }
)
"""Each has one argument, followed by a command."""

CONFIGURE: Final = b"CONFIGURE"


def setting_arg(value: int | bytes) -> bytes:
    """Spell the value of a replicated setting of the machine."""
    return value if isinstance(value, bytes) else b"%d" % value


def configure_command(changes: Mapping[str, int | bytes]) -> list[bytes]:
    """Make the internal command that changes replicated settings of the machine. Its reply is OK."""
    return [CONFIGURE, *(arg for name, value in changes.items() for arg in (name.encode(), setting_arg(value)))]


WATCHED_KEYS_MAX: Final = 16_384
"""At most this many keys are watched at a time."""
WATCHED_BYTES_MAX: Final = 16 * 1024 * 1024
"""How long the names of all watched keys may be together. Beyond either limit, the oldest entries are dropped. A
snapshot copies all entries when it begins, which takes 3 ms."""
SETTINGS: Final = b"RAFT.SETTINGS"


def settings_command(texts: Mapping[str, str]) -> list[bytes]:
    """Make the internal command that puts values of shared settings into the log. Its reply is the entry's index."""
    return [SETTINGS, *(arg.encode() for pair in texts.items() for arg in pair)]


USERS: Final = b"RAFT.USERS"


def users_command(index: int, texts: Mapping[bytes, bytes], *, replaces_all: bool = False) -> list[bytes]:
    """Make the internal command that changes users (`replica/system/users.py`). Its reply is the entry's index.

    index: the entry that has changed the users last, as far as the sender knows.
    texts: name -> rules. Empty: the user is deleted.
    replaces_all: all other users are deleted.
    """
    mode = b"REPLACE" if replaces_all else b"CHANGE"
    return [USERS, b"%d" % index, mode, *(arg for pair in texts.items() for arg in pair)]


ADD_LIBRARIES: Final = b"ADDLIBRARIES"


class NewLibrary(msgspec.Struct, array_like=True):
    """A function library that was translated and has registered `functions`."""

    name: bytes
    text: bytes
    functions: list[bytes]


decode_libraries: Final = msgspec.msgpack.Decoder(list[NewLibrary]).decode


def add_libraries_command(policy: bytes, libraries: list[NewLibrary]) -> list[bytes]:
    """Make the internal command that does what FUNCTION RESTORE does, but translates nothing."""
    return [ADD_LIBRARIES, policy, _encode(libraries)]


LATER_READS: Final = b"LATERREADS"
"""An internal read. Its arguments are a waiting read such as XREAD, and it replies `Waiting.later_reads` in
MessagePack. A member asks it if another group has the keys."""

decode_later_reads: Final = msgspec.msgpack.Decoder(dict[bytes, list[bytes]]).decode


LAST_CHANGE: Final = b"LASTCHANGE"


def last_change_command(keys: list[bytes], transaction: list[bytes] | None = None) -> list[bytes]:
    """Make the internal read of `redis/last_change.py`. It replies the index of an entry, and with a `transaction` from
    `exec_command` an array of this index and its reply. Null: these keys have to be locked to be read."""
    return [LAST_CHANGE, b"" if transaction is None else transaction[1], *keys]


READ_CATALOG: Final = b"READCATALOG"
"""An internal read. It replies the database's catalog, or null if its argument is the digest of that."""

CHANGE_CATALOG: Final = b"CHANGECATALOG"
"""Its arguments are a digest, an extension, and `CatalogChanges`. It replies 1, or 0 if the digest is outdated."""

QUERY_VIEW: Final = b"QUERYVIEW"
"""An internal read: see `redis/extensions/views/messages.py`."""

EVICT: Final = b"EVICT"


class EvictedKeys(msgspec.Struct, array_like=True):
    """The argument of the internal command EVICT.

    keys: number of a database -> the keys to delete there.
    only_expiring: leave a key alone if it has no time to live by now.
    """

    keys: dict[int, list[bytes]]
    only_expiring: bool


decode_evicted: Final = msgspec.msgpack.Decoder(EvictedKeys).decode


def evict_command(keys: dict[int, list[bytes]], *, only_expiring: bool) -> list[bytes]:
    """Make the internal command that deletes keys to make room. Its reply is the number of deleted keys."""
    return [EVICT, _encode(EvictedKeys(keys, only_expiring))]


SUBSCRIBERS: Final = b"SUBSCRIBERS"
"""Sets replicated subscriber counts (`subscribers.py`)."""


GROUPS: Final = b"RAFT.GROUPS"
"""Its argument is an entry of `sharding/`."""

INTERNAL_SCOPES: Final[Mapping[bytes, Scope]] = {
    WATCH: "each key",
    QUERY_VIEW: "database groups",
    CONFIGURE: "first group",
    ADD_LIBRARIES: "first group",
    SETTINGS: "first group",
    USERS: "first group",
    GROUPS: "all groups",
}
"""Internal commands have no spec that could say this."""

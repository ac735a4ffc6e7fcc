"""The format of a log entry with commands: `Batch`, and the types of its fields.

The structs are stored as MessagePack arrays. Old entries must stay readable, so add a field only at the end, with a
default.
"""

from collections.abc import Sequence

import msgspec

from raftkv.commands.failures import decode_error
from raftkv.commands.replies import Error
from raftkv.machine.provisional_watches import Guard
from raftkv.machine.waiting import Waiter

StreamPosition = tuple[int, int, int]
"""A place among the Pub/Sub messages of a member: (its id, a number that is new after each start, count of messages)"""


class ForeignOrigin(msgspec.Struct, array_like=True, frozen=True, gc=False):
    """A forwarding member in another shard. It does not apply this log, so all members here retain its replies
    (`sharding/outcomes.py`).

    stop: the position after its last command in the entry.
    received: that member has the outcomes of all entries up to this one.
    """

    member: int
    stop: int
    resp3: bool
    received: int


class Origin(msgspec.Struct, array_like=True, frozen=True, gc=False, omit_defaults=True):
    """Names a member that has forwarded commands of its clients to the leader. This member answers them when it applies
    the entry (`replica/forwarding/forwarder.py`).

    life: the member's incarnation: a random number, which is new after each start.
    number: the member's number for these commands.
    start: the position of the first of them in the entry.
    refusals: why the leader has left out some of these commands -> their positions among the forwarded ones. Thousands
        of them may have the same reason, and the entry must not become larger than with the commands themselves.
    foreign: set only if the member is in another group.
    """

    life: int
    number: int
    start: int
    refusals: dict[str, list[int]] = {}
    foreign: ForeignOrigin | None = None

    @property
    def errors(self) -> dict[int, Error]:
        """The error of each refused command, by its position among the forwarded ones."""
        return {position: decode_error(text) for text, positions in self.refusals.items() for position in positions}


class LoggedOutcome(msgspec.Struct, array_like=True, gc=False, omit_defaults=True):
    """The result of the leader's execution of an entry of a `Machine` (`replica/outcomes/`). Every member applies this
    result, and only the leader executes the commands, so the writes need not be deterministic.

    data: the encoded outcome, or with `is_part` a piece of it. A part has an entry of its own, without commands.
    taken_us: how long the execution took.
    parts: how many parts directly precede this entry. If there are any, they have all the data.
    """

    data: bytes
    taken_us: int = 0
    parts: int = 0
    is_part: bool = False


class Batch(msgspec.Struct, array_like=True, gc=False):
    """The commands of one log entry, in order. The leader joins waiting writes, up to a limit of size and work.

    time_ms: running time in milliseconds, chosen by the leader. It is never lower than in an earlier entry.
    seed: 63 random bits, chosen by the leader.
    commands: each command is a list of arguments, its name first.
    databases: position in `commands` -> number of the database that the client has selected, if that is not 0. Nearly
        always empty.
    system: whether any of the commands is for raftkv's own replicated state (`replica/system/machine.py`).
    date_ms: Unix time in milliseconds, as exact as the leader knows it. Old entries have 0; their date is `time_ms`.
    waiters: clients that wait for keys of these commands, in the order in which they began to wait.
    origins: which commands other members have forwarded.
    date_lag_ms: how far `date_ms` may be behind the leader's own date. Small errors are not corrected, and must not
        count as time that has passed while all members were down (`replica/log_time.py`).
    moment_us: orders the entries of several groups, and dates them in the archive (`replica/moments.py`). May be 0.
    memory_is_full, has_automatic_limit: see `Context` in `interface.py`.
    published_before: the Pub/Sub messages that subscribers get before those of this entry. Stored only if not empty.
    guard: the watches that the leader has answered without an entry. Applied before the commands (`replica/guards.py`).
    outcome: the result of the leader's execution. Only for a `Machine`, from data format 13 on.
    """

    time_ms: int
    seed: int
    commands: list[list[bytes]]
    databases: dict[int, int] = {}
    system: bool = False
    date_ms: int = 0
    waiters: list[Waiter] = []
    origins: list[Origin] = []
    date_lag_ms: int = 0
    moment_us: int = 0
    memory_is_full: bool = False
    base_version: int = 0
    """The leader's version of the inherited commands (`lineage.py`). Only earlier releases set it, while a subclass of
    the Redis machine was being upgraded: see `SystemState.follow_writer`. 0 in all other entries."""

    guard: Guard | None = None
    has_automatic_limit: bool = False
    published_before: Sequence[StreamPosition] = ()
    outcome: LoggedOutcome | None = None

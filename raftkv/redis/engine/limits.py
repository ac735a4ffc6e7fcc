"""Limits for the work that commands may do. They are the same on every member.

Each member executes every command of the log, and does so again at each restart. So a command that takes a minute
stops the whole cluster for a minute, and an endless command stops it for ever. Work is counted in *cost units*. A cost
unit is about a microsecond on an ordinary machine. Cost units are computed from the arguments and the sizes of values,
and never measured. So all members get the same number.

A single command may do as much work as its data needs. A SUNIONSTORE of ten million members is executed, as in
Redis. The limits are for work that a client can multiply:

- by arguments: SORT with 40,000 GETs, ZUNIONSTORE with the same key 10,000 times (`REPEATED_COST_MAX`);
- by commands: a transaction of 100,000 SUNIONSTOREs of one large set (`ADMITTED_COST_MAX`). It is refused before its
  first write (`redis/admission/`).

A pipeline of long commands needs no limit. Members cut it into several entries, with the commands of other clients in
between (`frontend/dispatcher.py`). If an entry is much more work than they have expected, the machine defers its
last commands (`ENTRY_COST_MAX`).

costs.py has the cost of each command.
"""

from math import inf
from typing import Any, Final, NamedTuple

import msgspec

from raftkv.commands.failures import BUDGET_SPENT
from raftkv.commands.refusals import Refused
from raftkv.commands.replies import Error
from raftkv.redis.types.string.rope import EDIT_BYTES_MAX, GROWTH_PER_BYTE, ROPE_BYTES_MIN, String

REPEATED_COST_MAX: Final = 2_000_000
"""The most cost units that one command may do only because its arguments repeat work."""
TRANSACTION_COST_MAX: Final = 2_000_000
"""The most cost units of a read-only transaction, and of the replies of any other. Before COUNTED_WORK_SINCE, it also
limits the estimate of a transaction."""
ADMITTED_COST_MAX: Final = 5_000_000
"""The most cost units of the writes of one transaction, beyond what `admission/allowance.py` grants."""
UNFORESEEN_COST_MAX: Final = 16_000_000
"""The most cost units of a transaction's reads. Also the last resort against writes that would stall all members for
hours although they were admitted: admission executes no scripts, and has other random numbers."""
UNBOUNDED_COMMANDS_MAX: Final = 8
"""Like a single command, this many commands of a transaction may do as much work as their data needs."""
SCRIPT_COST_MAX: Final = 1_000_000
"""The most cost units of all commands of one script, before LONG_SCRIPTS_SINCE. From then on, they are steps of the
script (`scripting/limits.py`)."""
BATCH_COST_MAX: Final = 16_000_000
"""The most cost units of one read round, and of one log entry that cannot defer commands."""
ENTRY_COST_MAX: Final = 250_000
"""After this many cost units, the other commands of a log entry are deferred (`replica/deferral.py`)."""

NEW_BYTES_PER_UNIT: Final = 256
"""A command that may need new memory counts one cost unit for this many bytes. This limits memory, not time."""

REFERRED_PER_UNIT: Final = 1000
"""A long reply is made while it is being sent. Until then it refers to the list or sorted set. This takes one cost unit
for this many members."""

CHANGES_PER_UNIT: Final = 3
"""Such a reply copies all changes that a hash or a set has kept aside for earlier replies: this many per cost unit."""

FIELDS_COPIED_PER_UNIT: Final = 8
"""The reply to HGETALL is a copy of the hash. This takes one cost unit for this many fields, most of it for memory."""

RESTORED_MEMBERS_MAX: Final = 2_000_000
"""A payload may have one member for each four of its bytes, and this many more."""

REPEATED_TOO_OFTEN: Final = Error(
    f"ERR the arguments repeat too much work: more than {REPEATED_COST_MAX} steps; the command was not carried out."
    " Ask for less at a time, or use fewer options"
)
TRANSACTION_TOO_LONG: Final = Error(
    f"ERR the transaction is too much work: more than {TRANSACTION_COST_MAX} steps. Split it into smaller ones"
)
COMMAND_TOO_LATE: Final = Error(BUDGET_SPENT.text)
REPLY_DROPPED: Final = Error(
    "ERR the replies of this transaction are too large, so this one was dropped. Its writes were executed. Read less in"
    " one transaction"
)
UNFORESEEN_WORK: Final = Error(
    f"ERR scripts, chance or time have caused more than {UNFORESEEN_COST_MAX} steps of work in this transaction; this"
    " command was not executed, but others were. Do not repeat the transaction"
)

NOTHING_WRITTEN: Final = "Nothing was written."
HALT_UNITS: Final = 1 << 60
"""A transaction with more cost units than this begins no further command. Only `Keyspace.stop_transaction` adds so
many. The loop over commands thus needs no other test than that for deferring."""

_AS_REFUSALS: Final = {
    REPLY_DROPPED: "ERR the reads of the transaction are too much work, or their replies are too large. Read less in"
    " one transaction",
    UNFORESEEN_WORK: f"ERR the transaction is too much work: more than {UNFORESEEN_COST_MAX} steps. Split it into"
    " smaller ones",
}


class Stop(NamedTuple):
    """A limit has stopped a command (`redis/undoing.py`).

    subject: the command, script or function, for the operator.
    reply: its error if earlier writes stay.
    reason: the start of the error if none do. It names the limit and the remedy.
    """

    subject: str
    reply: Error
    reason: str

    @staticmethod
    def of(subject: str, reply: Error, advice: str = "") -> Stop:
        reason = _AS_REFUSALS.get(reply, reply.text).removesuffix(".")
        return Stop(subject, reply, f"{reason}.{advice}")

    @property
    def refusal(self) -> Error:
        return Error(f"{self.reason} {NOTHING_WRITTEN}")


def edit_cost(string: String, end: int, edits: int = 1) -> int:
    """Return the cost units of edits up to byte number `end` of `string`. A few bytes in a command may take up
    kilobytes of memory.

    Only the length of `string` counts. Its type differs between members, and all members must refuse the same commands.
    """
    grown = max(0, end - len(string))
    if max(len(string), end) >= ROPE_BYTES_MIN:
        return (edits * EDIT_BYTES_MAX + grown // GROWTH_PER_BYTE) // NEW_BYTES_PER_UNIT
    return grown // NEW_BYTES_PER_UNIT


class Budget(msgspec.Struct, gc=False):
    """Counts the cost units of commands that are executed together, and refuses commands beyond `units_max`. The first
    command may take as many cost units as it needs.

    refuses_repeated: whether to refuse arguments that repeat too much work.
    defer_after: after more cost units than this, no further command begins.
    script_steps: the steps of the scripts of a transaction. They share the limit of one script. None: this is no
        transaction, and scripts count as `units`.
    refusal: the reply to a command beyond `units_max`. has_refused: whether one has got it.
    replies: a separate budget for long replies. None: they count here.
    earnings: what the scripts of a long transaction share (`scripting/earnings.py`).
    stop: the first limit that has stopped a command of the transaction.
    has_written: whether a script or an extension's command has written. Their replies do not tell.
    reads, read_units, reply_units: the transaction's reads that were work (`redis/transaction_reads.py`).
    """

    units_max: float = BATCH_COST_MAX
    refuses_repeated: bool = True
    units: int = 0
    defer_after: float = inf
    script_steps: int | None = None
    refusal: Error = COMMAND_TOO_LATE
    has_refused: bool = False
    replies: Budget | None = None
    earnings: Any = None
    stop: Stop | None = None
    has_written: bool = False
    reads: int = 0
    read_units: int = 0
    reply_units: int = 0

    def spend(self, units: int, repeated: int = 0) -> None:
        """Count the cost units of a command. Call this before the work is done. `repeated`: how many of these cost
        units are caused only by the arguments. Raises Refused if they are too many."""
        if repeated > REPEATED_COST_MAX and self.refuses_repeated:
            raise Refused(REPEATED_TOO_OFTEN, is_limit=True)
        if self.units and self.units + units > self.units_max:
            self.has_refused = True
            raise Refused(self.refusal, is_limit=self.refusal is not COMMAND_TOO_LATE)
        self.units += max(0, units)  # a negative count must not give work back

    def add(self, units: int, repeated: int = 0) -> None:
        """Count more work of a command that has begun. If it is too much, later commands are refused, but not this
        one: a single command may do as much work as its data needs. Raises Refused only for too many `repeated` units,
        as `spend` does."""
        if repeated > REPEATED_COST_MAX and self.refuses_repeated:
            raise Refused(REPEATED_TOO_OFTEN, is_limit=True)
        self.units += units

    def add_read(self, units: int, reply_units: int) -> None:
        """Count a read of a transaction that writes. Raises Refused."""
        self.reads += 1
        self.read_units += units
        self.reply_units += reply_units
        is_too_much = self.read_units > UNFORESEEN_COST_MAX or self.reply_units > TRANSACTION_COST_MAX
        if is_too_much and self.reads > UNBOUNDED_COMMANDS_MAX:
            raise Refused(REPLY_DROPPED, is_limit=True)

    def members_max(self, payload_bytes: int) -> float:
        """Return how many members a payload for RESTORE may have."""
        return RESTORED_MEMBERS_MAX + payload_bytes // 4 if self.refuses_repeated else inf

    def include(self, transaction: Budget) -> None:
        """Count the work of a transaction that has ended."""
        self.units += (
            transaction.units + (transaction.script_steps or 0) + transaction.read_units + transaction.reply_units
        )
        if transaction.replies is not None:
            self.units += transaction.replies.units

    def of_transaction(self) -> Budget:
        """Return a new budget for the commands of one transaction."""
        return Budget(TRANSACTION_COST_MAX, script_steps=0) if self.refuses_repeated else unlimited()


def admitted_budgets(*, is_bounded: bool) -> tuple[Budget, Budget]:
    """Return the budgets for the writes and for the reads of a transaction that was admitted."""
    units_max = inf if is_bounded else UNFORESEEN_COST_MAX
    writes = Budget(units_max, defer_after=HALT_UNITS, script_steps=0, refusal=UNFORESEEN_WORK)
    replies = Budget(TRANSACTION_COST_MAX, refusal=REPLY_DROPPED)
    reads = Budget(UNFORESEEN_COST_MAX, script_steps=0, refusal=REPLY_DROPPED, replies=replies)
    return writes, reads


def are_unspent(writes: Budget, reads: Budget) -> bool:
    """Whether the budgets of a transaction are still as new."""
    if writes.units or writes.script_steps or reads.units or reads.script_steps or writes.reads or writes.stop:
        return False
    return reads.replies is None or not reads.replies.units


def unlimited() -> Budget:
    """Return a budget without limits, for entries of version 1."""
    return Budget(inf, refuses_repeated=False)

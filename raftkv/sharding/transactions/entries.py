"""The replicated state of transactions across groups (`TransactionTable`), and the entries that change it.

This is two-phase commit. The client's member cuts a transaction into one *branch* for each group. The group with the
highest number is the *decider*. `coordinator.py` and `resolver.py` send the entries, and `apply.py` executes them::

    the others   Prepare           checks the branch, stores it, and locks its keys
    decider      Decide            checks its own branch, executes it, and notes the transaction. This commits it
    the others   Commit or Abort   executes the stored branch or drops it, and unlocks. Then the client gets its reply

Nothing is ever undone. The leaders see to the rest::

    decider      Resolve   of a leader whose lock is old, or whose member is gone: is the transaction noted?
    the others   Inquire   of the decider's leader: which of the noted transactions are still prepared?
    decider      Forget    drops the notes of all others

**The fence.** No `Decide` may follow a `Resolve` that has found no note. So each group has a counter, and a transaction
names the value that its member knew *before* `Prepare`. Such a `Resolve` raises the counter above this value, and a
`Decide` with a lower one is refused. So nobody has to remember aborted transactions.
"""

from __future__ import annotations

from typing import Final

import msgspec

from raftkv.commands.replies import Error
from raftkv.machine.internal_commands import WatchStamp
from raftkv.redis.engine.locks import KeySet
from raftkv.sharding.table import Natural

NOT_PREPARED: Final = Error("ERR this transaction is not prepared here; nothing was changed")


class Branch(msgspec.Struct, array_like=True, frozen=True):
    """What one group has to do of a transaction.

    used: all keys that it watches or may use. command: an internal EXEC without watched keys.
    writes: whether the transaction may change a key. If not, its locks stop no read.
    is_pipeline: whether its commands may go one by one instead. It is refused if others would wait long for it.
    """

    used: KeySet
    command: list[bytes]
    watched: list[WatchStamp]
    writes: bool
    is_pipeline: bool


class Prepare(msgspec.Struct, array_like=True, frozen=True, tag="prepare"):
    """Replies OK, or what EXEC would reply if it did nothing. member: the client's. may_wait: for locks of others."""

    id: Natural
    branch: Branch
    member: Natural
    decider: Natural
    fence: Natural
    may_wait: bool


class Decide(msgspec.Struct, array_like=True, frozen=True, tag="decide"):
    """Replies what EXEC does, or the group's fence if `fence` is lower. others: the groups that have prepared."""

    id: Natural
    branch: Branch
    others: list[Natural]
    fence: Natural


class Commit(msgspec.Struct, array_like=True, tag="commit"):
    """Replies what EXEC does, or NOT_PREPARED."""

    id: Natural


class Abort(msgspec.Struct, array_like=True, tag="abort"):
    id: Natural


class Resolve(msgspec.Struct, array_like=True, tag="resolve"):
    """Replies 1 if the transaction is committed, and 0 if it never will be."""

    id: Natural
    fence: Natural


class Inquire(msgspec.Struct, array_like=True, tag="inquire"):
    """Replies those of the ids that are prepared."""

    ids: list[Natural]


class Forget(msgspec.Struct, array_like=True, tag="forget"):
    ids: list[Natural]


TransactionChange = Prepare | Decide | Commit | Abort | Resolve | Inquire | Forget


class Prepared(msgspec.Struct, array_like=True, frozen=True):
    """time_ms: the running time of its entry. deadlines: those of its watched keys, which have none meanwhile."""

    prepare: Prepare
    time_ms: int
    deadlines: dict[bytes, int]


class TransactionTable(msgspec.Struct, array_like=True):
    """prepared: id -> a branch that has locks here, oldest first.
    committed: id -> the other groups of a transaction that this group has decided, until all have executed it.
    """

    prepared: dict[int, Prepared] = {}
    committed: dict[int, list[int]] = {}
    fence: int = 0

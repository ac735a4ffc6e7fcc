"""The entries that only unbatched transactions have. Their group with the highest number is the *decider*::

the others   Prepare           checks the branch, stores it, and locks its keys
decider      Decide            checks its own branch, executes it, and notes the transaction. This commits it
the others   Commit or Abort   executes the stored branch or drops it, and unlocks. `Commit` replies what EXEC does
"""

from collections.abc import Iterable
from typing import ClassVar

import msgspec

from raftkv.machine.internal_commands import WatchStamp
from raftkv.redis.engine.locks import KeySet
from raftkv.sharding.table import Natural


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
    """Replies OK, or what EXEC would reply if it did nothing. member: the client's. may_wait: for locks of others.

    `PrepareRound` documents the interface that both have.
    """

    commit_has_reply: ClassVar[bool] = True

    id: Natural
    branch: Branch
    member: Natural
    decider: Natural
    fence: Natural
    may_wait: bool

    @property
    def used(self) -> KeySet:
        return self.branch.used

    @property
    def writes(self) -> bool:
        return self.branch.writes

    @property
    def written(self) -> KeySet:
        return self.used if self.writes else KeySet(self.used.database)

    @property
    def stops_clocks(self) -> bool:
        """A write takes the deadlines from its watched keys instead (`apply.py`)."""
        return not self.writes

    def is_orphaned_in(self, _term: int) -> bool:
        """Its coordinator is the client's member, whoever leads group 1."""
        return False

    def as_branch(self, _left_out: Iterable[int]) -> Branch:
        return self.branch


class Decide(msgspec.Struct, array_like=True, frozen=True, tag="decide"):
    """Replies what EXEC does, or the group's fence if `fence` is lower. others: the groups that have prepared."""

    id: Natural
    branch: Branch
    others: list[Natural]
    fence: Natural

    @property
    def groups(self) -> list[int]:
        return self.others

    @property
    def left_out(self) -> list[int]:
        return []

"""The replicated state of transactions across groups (`TransactionTable`), and the entries that change it.

The client's member cuts each transaction into one *branch* for each group, and sends a *batch* of transactions to the
leader of group 1, the *sequencer*. It joins all waiting batches into a *round*, and runs one two-phase commit for it::

    each group   PrepareRound      stores its branches, locks their keys, and votes on each transaction
    group 1      DecideRound       stores the commit record. This commits all transactions that are not left out
                 Verdict           in the same entry, for each batch: tells its member which are left out, and why
    each group   Commit or Abort   executes the branches or drops them, and unlocks

Only one round is undecided at a time, so transactions cannot deadlock. Each group sends its replies straight to the
clients' members (`outcomes.py`). Nothing is ever undone. The leaders see to the rest::

    group 1      Resolve   of a leader whose lock is old, or whose sequencer is gone: has the round committed?
    each group   Inquire   of group 1's leader: which of the committed rounds are still prepared?
    group 1      Forget    drops the commit records of all others

**Writes on copies** have rounds of their own, with one more step. The votes bring copies of the keys, the sequencer
executes the commands (`executor.py`), and each group stores their effects before the decision::

    each group   StoreEffects      replaces these commands in its branches

**The fence.** No decision may follow a `Resolve` that has found no commit record. So the deciding group has a fence
counter, and a round names its value from before `PrepareRound`. Such a `Resolve` raises the counter above this value,
and a decision with a lower one is refused. So nobody has to remember aborted rounds.

**Exactly once.** A batch is a forwarded write whose place in the log its `Verdict` takes. After a failover, its member
sends it again unless an entry names it (`replica/forwarding/forwarder.py`).
"""

from collections.abc import Container, Iterable, Iterator, Mapping
from typing import ClassVar, Final

import msgspec

from raftkv.addresses import FIRST_GROUP
from raftkv.commands.replies import Error
from raftkv.machine.envelope import commands_in
from raftkv.machine.internal_commands import WatchStamp, exec_command
from raftkv.redis.copies.copying import KeyCopy
from raftkv.redis.engine.locks import KeySet, union
from raftkv.redis.sharing import Libraries
from raftkv.sharding.table import Natural
from raftkv.sharding.transactions.unbatched.entries import Branch, Decide, Prepare

NOT_PREPARED: Final = Error("ERR this transaction is not prepared here; nothing was changed")

Refusals = dict[int, str]
"""Transaction -> why it is left out of its round: AGAIN, WATCH_FAILED, or the error for its client."""

AGAIN: Final = ""
WATCH_FAILED: Final = "WATCH"

decode_refusals: Final = msgspec.msgpack.Decoder(Refusals).decode

Decisions = Mapping[int, list[int]]
"""Committed round -> the transactions that are left out."""


class RoundBranch(msgspec.Struct, array_like=True, frozen=True, gc=False):
    """What one group has to do of the transaction `id`.

    commands: those of a pipeline, the piece of a split command, or one internal EXEC without watched keys.
    libraries: if the transaction calls a function, the `ScriptStore.libraries_digest` that all its groups must have.
    """

    id: Natural
    commands: list[list[bytes]]
    watched: list[WatchStamp]
    libraries: bytes


_decode_branches: Final = msgspec.msgpack.Decoder(list[RoundBranch]).decode


class ReplyAddress(msgspec.Struct, array_like=True, frozen=True, gc=False):
    """Who waits for the replies to a batch. received: see `Forward`. It is None in the member's own group."""

    member: Natural
    batch: Natural
    resp3: bool
    received: Natural | None


class SubBatch(msgspec.Struct, array_like=True, frozen=True, gc=False):
    """What one batch has for one group.

    share: the slots that the member believes this group to have (`slots_digest_of`).
    is_plain: whether no branch watches a key, calls a function, or has a command that may take long.
    packed: the branches. The sequencer passes them on unopened.
    """

    address: ReplyAddress
    share: bytes
    is_plain: bool
    packed: bytes

    def branches(self, left_out: Container[int] = ()) -> list[RoundBranch]:
        branches = _decode_branches(self.packed)
        return [each for each in branches if each.id not in left_out] if left_out else branches


class GroupWork(msgspec.Struct, array_like=True, frozen=True):
    """What a batch or a round has for one group, and the keys that it reads or watches, and may write."""

    read: KeySet
    written: KeySet
    sub_batches: list[SubBatch]

    def branches(self, left_out: Container[int] = ()) -> Iterator[RoundBranch]:
        return (branch for each in self.sub_batches for branch in each.branches(left_out))


class SubmitBatch(msgspec.Struct, array_like=True, frozen=True, tag="batch"):
    """Replies what its `Verdict` does. It never enters the log itself.

    users_index: the users by which the member has checked permissions. work: by group.
    """

    database: Natural
    is_flush: bool
    has_watches: bool
    users_index: Natural
    work: dict[Natural, GroupWork]
    has_copies: bool = False


class PrepareRound(msgspec.Struct, array_like=True, frozen=True, tag="prepare round"):
    """Replies the vote: `Refusals` in MessagePack. If these are all its transactions, nothing is prepared.

    member, term, index: the sequencer, and the last entry that it had applied.
    unfinished: the earlier rounds that some group may still have to commit.
    refusals: those that the sequencer and this group's leader have found.
    copy_bytes_max: if it is not 0, the reply is an array of the vote and `VoteCopies`.
    """

    decider: ClassVar[int] = FIRST_GROUP
    """The group that stores the commit record."""

    may_wait: ClassVar[bool] = True
    """Whether it waits for the locks of others, instead of failing."""

    stops_clocks: ClassVar[bool] = True
    """Whether its keys cannot expire while they are locked."""

    commit_has_reply: ClassVar[bool] = False
    """Whether only the sender of the first `Commit` gets the client's reply."""

    id: Natural
    member: Natural
    term: Natural
    index: Natural
    fence: Natural
    unfinished: list[Natural]
    database: Natural
    work: GroupWork
    refusals: Refusals
    copy_bytes_max: Natural = 0

    @property
    def used(self) -> KeySet:
        return union([self.work.written, self.work.read])

    @property
    def writes(self) -> bool:
        return self.written != KeySet(self.database)

    @property
    def written(self) -> KeySet:
        return self.work.written

    def is_orphaned_in(self, term: int) -> bool:
        """Whether its coordinator cannot decide any more, once group 1 has this term."""
        return term > self.term

    def as_branch(self, left_out: Iterable[int]) -> Branch:
        """Return all that the group executes, as one transaction."""
        commands: list[list[bytes]] = []
        for branch in self.work.branches({*left_out}):
            for argv in branch.commands:
                commands += commands_in(argv)
        return Branch(KeySet(self.database), exec_command(commands, {}, []), [], self.writes, is_pipeline=False)


class VoteCopies(msgspec.Struct, array_like=True, frozen=True):
    """The copies of keys that a group sends with its vote.

    refusals: the prepared transactions whose copies do not fit. memory_is_full: no effect may add data here.
    admits_moves: except that of a command that only moves elements.
    """

    copies: list[KeyCopy]
    refusals: Refusals
    memory_is_full: bool = False
    admits_moves: bool = False


class StoreEffects(msgspec.Struct, array_like=True, frozen=True, tag="effects"):
    """Replies OK, NOT_PREPARED, or an array with a second vote if the effects make transactions too much work.

    commands: transaction -> the only command of its branch from now on.
    """

    id: Natural
    commands: dict[Natural, list[bytes]]


class DecideRound(msgspec.Struct, array_like=True, frozen=True, tag="decide round"):
    """Replies whether the round is committed. It includes group 1's `Commit`. groups: those that have prepared."""

    branch: ClassVar[None] = None
    """Work that the deciding group executes without preparing it. Only an unbatched decision has some."""

    id: Natural
    term: Natural
    fence: Natural
    groups: list[Natural]
    left_out: list[Natural]


class Verdict(msgspec.Struct, array_like=True, frozen=True, tag="verdict"):
    """Replies the refusals in MessagePack, or NOT_PREPARED if the round is not committed."""

    id: Natural
    refusals: Refusals


class Commit(msgspec.Struct, array_like=True, tag="commit"):
    """Replies OK or NOT_PREPARED. If a round is too much work for one entry, the rest is deferred, and stays locked."""

    id: Natural
    left_out: list[Natural] = []


class Abort(msgspec.Struct, array_like=True, tag="abort"):
    id: Natural


class Resolve(msgspec.Struct, array_like=True, tag="resolve"):
    """Replies 0 if the round will never be committed. Otherwise the transactions that are left out, or 1 if none is."""

    id: Natural
    fence: Natural


class Inquire(msgspec.Struct, array_like=True, tag="inquire"):
    """Replies those of the ids that are prepared."""

    ids: list[Natural]


class Forget(msgspec.Struct, array_like=True, tag="forget"):
    ids: list[Natural]


AnyPrepare = PrepareRound | Prepare
AnyDecision = DecideRound | Decide
"""The records of rounds and of unbatched transactions have the same interface."""

BranchChange = Prepare | Decide
"""These have the `branch` of one transaction, so they are routed and admitted like its commands."""

ExecutedBranch = Branch
"""What one group executes of a round or a transaction."""

RoundChange = SubmitBatch | PrepareRound | StoreEffects | DecideRound | Verdict
TransactionChange = RoundChange | Prepare | Decide | Commit | Abort | Resolve | Inquire | Forget


class Prepared(msgspec.Struct, array_like=True, frozen=True):
    """A round or transaction that this group has prepared, and not finished yet.

    time_ms: the running time of its entry. deadlines: those that a `Prepare` has taken from its watched keys.
    """

    prepare: AnyPrepare
    time_ms: int
    deadlines: dict[bytes, int] = {}


class ExecutedRound(msgspec.Struct, array_like=True, frozen=True):
    """How far this group has executed a round.

    index: see `PrepareRound`. commands: how many of its commands this group has executed.
    """

    index: int
    left_out: list[int]
    commands: int


class TransactionTable(msgspec.Struct, array_like=True):
    """All by the id of a round, or of an unbatched transaction.

    prepared: those that have locks here, oldest first.
    committed: the commit records of this group's decisions: the groups that have prepared, until all have committed.
    fence: the fence counter, below which decisions are refused.
    left_out: the transactions that a committed round has left out, if there are any.
    executed: the rounds that this group has committed, while another one may not have. They outlast a loss of group 1.
    libraries: those that a prepared round has found, if it calls functions.
    """

    prepared: dict[int, Prepared] = {}
    committed: dict[int, list[int]] = {}
    fence: int = 0
    left_out: dict[int, list[int]] = {}
    executed: dict[int, ExecutedRound] = {}
    libraries: dict[int, Libraries] = {}

    @property
    def decisions(self) -> dict[int, list[int]]:
        """The `Decisions` that this group knows."""
        noted = {id_: self.left_out.get(id_, []) for id_ in self.committed}
        return noted | {id_: each.left_out for id_, each in self.executed.items()}

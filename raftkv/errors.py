"""All errors that raftkv raises, in four families. The family says what is certain, and what to do next.

``NotDone``         the request was not executed, and never will be. Try again, perhaps at another member.
``OutcomeUnknown``  the request may have been executed, or not. Read the data before you decide.
``YourFault``       the command, the input or a setting is wrong. The same request will fail again.
``Fatal``           this process must stop: its disk failed, or raftkv itself has an error.

A program can catch only these four. Their subclasses add details.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from raftkv.commands.failures import Failure


class RaftkvError(Exception):
    """Base class of all errors that raftkv raises on purpose."""

    failure: Failure | None = None
    """The certainty and the reason, if a member has replied with one of raftkv's own messages."""


class NotDone(RaftkvError):
    """The request was not executed, and never will be. It is safe to try again."""


class NotLeader(NotDone):
    """This member is not the leader. `leader_id` is the leader as far as this member knows, or None."""

    def __init__(self, leader_id: int | None = None) -> None:
        super().__init__(f"not the leader; leader is {leader_id if leader_id is not None else 'unknown'}")
        self.leader_id = leader_id


class NoLeaderFound(NotDone):
    """No leader was found in time. Try again after the election."""


class UnstableLeader(NotDone):
    """The leader is new. It may change the members only after it has committed an entry of its own term (ExRaft calls
    this `no_commit`). Try again in a moment."""


class UnstableConfig(NotDone):
    """Another change of the members is not finished yet. Try again when it is."""


class HandingOver(NotDone):
    """Another member is about to become the leader, so this leader takes no new requests. Try again in a moment."""


class LeaseInForce(NotDone):
    """This member must not start an election yet: the leader reads by lease (`raft.lease_drift_percent_max`), which is
    safe only while nobody else can become the leader. Let the leader hand over instead, or try again later."""

    def __init__(self, leader_id: int | None) -> None:
        whose = "a leader it no longer knows" if leader_id is None else f"member {leader_id}"
        self.explanation = (
            f"this member has promised {whose} not to stand for a moment, because reads by lease"
            " (raft.lease_drift_percent_max) rely on it. Let the leader hand over (RAFT.TRANSFER_LEADER), or try again"
            " later"
        )
        super().__init__(f"no election: {self.explanation}")


class ServerStopped(NotDone):
    """The member in this process was stopped, or is restarting."""


class Overloaded(NotDone):
    """A limit was reached, such as the number of open connections. Try again in a moment."""


class OutcomeUnknown(RaftkvError):
    """The request may have been executed, or may still be. Read the data before you decide."""


class YourFault(RaftkvError):
    """The command, the input or a setting is wrong. The same request will fail again."""


class Unsupported(YourFault):
    """This version of raftkv, or its state machine, cannot do this."""


class CommandError(YourFault):
    """The reply to a command is an error. The message is the text that Redis clients see."""

    @property
    def code(self) -> str:
        """The first word of the text, such as "ERR" or "WRONGTYPE"."""
        return str(self).partition(" ")[0]


class NoAnswer(CommandError):
    """The state machine gives no reply to this command (code NOANSWER, and `:noreply` in ExRaft)."""


def command_error(text: str) -> CommandError:
    """The exception for an error reply with this text."""
    return NoAnswer(text) if text.startswith("NOANSWER ") else CommandError(text)


class DirtyReadDisabled(YourFault):
    """This member does not allow dirty reads (`client.dirty_reads`)."""


class LastServer(YourFault):
    """The last member of a cluster cannot be removed."""


class InvalidMembership(YourFault):
    """The cluster cannot have these members. The message says why: too few voters, for example, or a number that was
    removed before."""


class NotVoter(YourFault):
    """Only another voter can become the leader. The named member is not a voter, or there is no other voter."""


class ConfigError(YourFault):
    """A setting is wrong. `source` is the file, flag or variable that has it, and `reason` says what is wrong."""

    def __init__(self, source: str, key: str, value: object, reason: str) -> None:
        super().__init__(f"{source}: {key} = {value!r}: {reason}")
        self.source, self.key, self.value, self.reason = source, key, value, reason


class Unavailable(ConfigError):
    """Something that a setting names is not there at the moment: a port or a data directory is in use, this machine
    does not have an address yet, or the disk with a file is not mounted. The same setting may work later."""


class ProtocolError(YourFault):
    """The other side of a connection does not follow the protocol. The connection is closed."""


class Fatal(RaftkvError):
    """This process must stop. The message says what happened, and what to do."""


class StorageFailed(Fatal):
    """A write or a sync failed, so nobody knows what is on the disk. raftkv never tries again: the system may have
    dropped the data from its cache, and then a second sync would succeed without writing them. (PostgreSQL learned this
    as "fsyncgate".)"""


class StorageFull(NotDone):
    """The disk has no space for all writes of an append. The append can be repeated later, without the first `done`
    writes: these are durable."""

    done = 0


class StorageCorrupt(Fatal):
    """The log on disk cannot be used: it is damaged before its end, incomplete, or from another member."""


class MachineTooOld(Fatal):
    """The cluster uses commands that this member's state machine does not have. Install the newer version. Nothing is
    lost."""

    def __init__(self, machine: str, version: int, needed: int) -> None:
        super().__init__(
            f"the state machine {machine!r} has version {version} here, and the cluster already uses version {needed}:"
            " start this member with the newer software. Its data directory is sound"
        )
        self.machine, self.version, self.needed = machine, version, needed


class WrongMachine(Fatal):
    """The data was written by another class of state machine, or with other options. Nothing is lost."""

    def __init__(self, writer: str, to_do: str) -> None:
        super().__init__(f"the data was written with {writer}. It is sound. What to do: {to_do}")


class ReplayNeeded(WrongMachine):
    """This member has executed entries with its own options, and then received the cluster's. Its next start finds
    them in the log."""


class Removed(Fatal):
    """This member was removed from its cluster, and its number cannot be used again. Its data stay on the disk."""

    def __init__(self, member_id: int, cluster_id: str) -> None:
        super().__init__(
            f"member {member_id} was removed from cluster {cluster_id}, so it has stopped, and cannot start again. Its"
            " data directory is unchanged, except for the new file REMOVED. To use this machine again, start a member"
            " with a new number and an empty data directory, and let it join"
        )
        self.member_id, self.cluster_id = member_id, cluster_id


class StateDiffers(Fatal):
    """This member has other data than the majority, so nobody may read them."""


class BrokenInvariant(Fatal):
    """raftkv itself has an error. The message has the numbers that contradict each other."""


class NonDeterministic(Fatal):
    """With `machine.strict`, a state machine was stopped before a call whose result would differ between members.
    Correct the state machine: `method` made the call `call`, and should use `instead`."""

    def __init__(self, method: str, call: str, instead: str) -> None:
        super().__init__(f"{method} called {call}, so members would differ; use {instead}")
        self.method, self.call, self.instead = method, call, instead


class MemberFailed(Fatal):
    """A member ended because of an exception, and does not restart. The exception is the `__cause__`."""


ONE_MEMBER_ALONE: Final = (Fatal, MemoryError, RecursionError)
"""Exceptions that one member can have while the others do not. If a member answered a write with such an exception, the
other members would have executed the write, and this one would not. So the member restarts, and applies the entry
again."""

if not TYPE_CHECKING:  # a type checker would accept any name

    def __getattr__(name: str) -> Any:
        from raftkv.old_names import find

        return find(__name__, name)

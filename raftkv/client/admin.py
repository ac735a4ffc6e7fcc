"""The admin client: asks members for their status, and has a cluster change its members, groups or leader.

A change may take hours, because a new member first receives all data. So the wait for the reply has no time limit.
Instead, the client polls the same member's status. That shows the progress, and reveals a member that is gone without
having closed its connections.

A command names the state to reach ("member 4 is a voter"), so it is idempotent. It is repeated after a reply that says
to try again, and at another member when the first one is lost. That happens: a member that is removed stops.

This client blocks. Code with trio uses its two parts, `status.py` and `retries.py`, with connections of its own.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any, Final, TypeVar

from msgspec.structs import replace

from raftkv.client.blocking import BlockingConnection
from raftkv.client.protocol import Moved, Unreachable, reason_of
from raftkv.client.retries import SYSTEM_CLOCK, MemberRotation, ToolClock
from raftkv.client.status import Answers, GroupList, ListedGroup, MemberStatus, read_status
from raftkv.commands.failures import Reason
from raftkv.errors import CommandError, NotDone, OutcomeUnknown, RaftkvError
from raftkv.settings import FIRST_GROUP

T = TypeVar("T")

PATIENCE_S: Final = 30.0
"""How long to go on without a leader that works on the command. Enough for elections, and for members that restart."""

RETRY_S: Final = 0.2
REACH_S: Final = 2.0
"""How long a member may take for a reply that needs no waiting, such as its status."""

_LISTINGS: Final = {"RAFT.GROUP": "raftkv status", "RAFT.UPGRADE": "raftkv status", "RAFT.OUTBOX": "raftkv outbox"}

OnStatus = Callable[[MemberStatus], None]


def status_by(connection: BlockingConnection) -> MemberStatus:
    return read_status(connection.call("RAFT.STATUS"))


class AdminClient:
    """For the group of the member at `address`, which is asked first. All methods raise RaftkvError."""

    def __init__(self, address: str, password: str = "", clock: ToolClock | None = None) -> None:
        self.address, self._password = address, password
        self.clock = clock or SYSTEM_CLOCK
        self._members = MemberRotation([address], RETRY_S, self.clock)
        self._has_answered = False
        self._may_be_done = False
        """Whether a command has ended in another way than with an error that promises that nothing was done."""

    def at(self, address: str) -> AdminClient:
        """A client for another member of the same cluster."""
        return AdminClient(address, self._password, self.clock)

    # ---- single attempts

    def connect(self, timeout_s: float | None = None, *, as_text: bool = True) -> BlockingConnection:
        return BlockingConnection(self.address, timeout_s or REACH_S, self._password, as_text=as_text)

    def call(self, *args: str) -> Any:
        with self.connect() as connection:
            return connection.call(*args)

    def status(self, timeout_s: float | None = None) -> MemberStatus:
        with self.connect(timeout_s) as connection:
            return status_by(connection)

    def statuses(
        self,
        addresses: Sequence[str],
        timeout_s: float | None = None,
        ask: Callable[[BlockingConnection], MemberStatus] = status_by,
    ) -> Answers:
        """Ask all at once, so that several members that do not answer cost no more time than one."""

        def answer(address: str) -> MemberStatus | RaftkvError:
            try:
                with self.at(address).connect(timeout_s) as connection:
                    return ask(connection)
            except RaftkvError as error:
                return error

        with ThreadPoolExecutor(max_workers=len(addresses) or 1) as pool:
            return dict(zip(addresses, pool.map(answer, addresses), strict=True))

    def leaders_view(self, status: MemberStatus) -> MemberStatus:
        """The status of the leader that `status` names. `status` itself if that leader does not answer."""
        if status.is_leader or not status.leader_address:
            return status
        try:
            return self.at(status.leader_address).status()
        except RaftkvError:
            return status

    # ---- groups

    def groups(self) -> GroupList:
        """The members of each group are in the order in which to ask them."""
        try:
            status = self.status()
        except Unreachable as error:
            raise NotDone(f"nothing was done: {error}") from error
        if status.is_sharded and status.group not in status.groups:
            raise NotDone(
                f"nothing was done: the member at {self.address} is in no shard that it knows. Ask another member"
            )
        return {number: self._best_first(group, status.id) for number, group in status.groups.items()}

    def _best_first(self, group: ListedGroup, asked_id: int) -> ListedGroup:
        """The asked member is known to answer at our address, whatever it advertises."""
        asked = [replace(each, client_address=self.address) for each in group.members if each.id == asked_id]
        others = [each for each in group.members if each.id != asked_id]
        others.sort(key=lambda each: not each.connected)
        return replace(group, members=(*asked, *others))

    def for_group(self, group: ListedGroup | None) -> AdminClient:
        """`group`: one of `groups()`. None: that of the asked member."""
        if group is None:
            return self
        if not group.client_addresses:
            raise NotDone(f"nothing was done: no member of shard {group.number} is connected to the asked member")
        return self.at(group.client_addresses[0])

    def for_first_group(self) -> AdminClient:
        """Group 1 decides about groups and moves, and so knows of them first."""
        return self.for_group(self.groups().get(FIRST_GROUP))

    def answering_member(self, group: ListedGroup) -> tuple[AdminClient, MemberStatus]:
        """If possible, this is a follower that knows its leader."""
        answers = self.statuses(group.client_addresses)
        found = {
            address: status
            for address, status in answers.items()
            if isinstance(status, MemberStatus) and status.cluster_id == group.cluster_id
        }
        if not found:
            raise NotDone(f"no member of shard {group.number} answers at {', '.join(answers) or 'a known address'}")
        best = min(found, key=lambda address: (not found[address].leader, found[address].role != "follower"))
        return self.at(best), found[best]

    # ---- with retries, at whichever member of the group answers

    def execute(self, command: Sequence[str | bytes], on_status: OnStatus = lambda _status: None) -> Any:
        """Return the reply once the command is done.

        on_status: is called again and again with the `leaders_view`.

        Raises CommandError if the cluster refuses the command, and NotDone at once if the first member does not answer.
        If no leader has worked on it for PATIENCE_S, raises NotDone if this client has certainly changed nothing, and
        otherwise OutcomeUnknown.
        """
        listing = _LISTINGS.get(str(command[0]), "raftkv member list")
        reply = self._with_retries(partial(self._send, command, on_status), listing)
        self._may_be_done = True
        return reply

    def read(self, *args: str) -> Any:
        """Like `execute`, for a quick command that changes nothing."""

        def attempt(connection: BlockingConnection) -> Any:
            self._learn_from(connection)
            return connection.call(*args)

        return self._with_retries(attempt, "raftkv status")

    def group_status(self) -> MemberStatus:
        """The `leaders_view` of any member. Raises as `execute`."""
        return self.leaders_view(self._with_retries(self._learn_from, "raftkv status"))

    def _with_retries(self, attempt: Callable[[BlockingConnection], T], listing: str) -> T:
        """listing: the command that shows what has happened."""
        reason = ""
        for address in self._members.attempts(PATIENCE_S):
            try:
                with self.at(address).connect() as connection:
                    return attempt(connection)
            except Unreachable as error:
                reason = str(error)
                if not self._has_answered:  # the address is wrong, or nobody runs there: waiting does not help
                    break
            except (NotDone, OutcomeUnknown) as error:
                reason = f"{address}: {error}"
                self._may_be_done |= isinstance(error, OutcomeUnknown)
                leader = error.leader if isinstance(error, Moved) else ""
                self._members.prefer(leader or address)
        if not self._may_be_done:
            raise NotDone(f"nothing was done: {reason}")
        raise OutcomeUnknown(
            f"it is not certain whether this was done, or will still be done ({reason}). See `{listing}`. It"
            " is harmless to give the same command again"
        )

    def _learn_from(self, connection: BlockingConnection) -> MemberStatus:
        status = status_by(connection)
        self._members.learn(status.client_addresses)
        self._has_answered = True
        return status

    def _send(self, command: Sequence[str | bytes], on_status: OnStatus, connection: BlockingConnection) -> Any:
        status = self._learn_from(connection)
        try:
            return connection.call_patiently(*command, look=lambda: on_status(self._poll()))
        except Unreachable:
            self._may_be_done = True
            raise
        except NotDone:  # it may come at once, and for a long time
            on_status(status)
            raise
        except CommandError as error:
            if reason_of(error) is Reason.MOVE_UNFINISHED:  # a move goes on: only the wait has ended
                raise OutcomeUnknown(str(error)) from error
            raise

    def _poll(self) -> MemberStatus:
        with self.at(self._members.addresses[0]).connect() as connection:
            status = self._learn_from(connection)
        view = self.leaders_view(status)
        if view.is_leader:
            self._members.note_progress()
        return view

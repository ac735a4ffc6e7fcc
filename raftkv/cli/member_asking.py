"""Ask a cluster to change its members or its leader, and wait until this is done, even if the leader changes meanwhile.

A new member first has to receive all data. That may take hours, so the wait for the reply has no time limit. Instead,
we ask the same member for its status again and again. The spinner shows that status, and a member that is gone without
having closed its connections is noticed.

A command names the state to reach ("member 4 is a voter"), so it may safely be repeated: after a reply that says to try
again, and at another member when the first one is lost. That happens: a member that is removed stops.

With several groups, the command goes to a member of the group that it concerns (`groups_at`, `address_in`).
"""

from __future__ import annotations

import time
from collections import deque
from collections.abc import Callable, Sequence
from typing import Any

from raftkv.cli.status import Groups, Status, fetch, groups_of
from raftkv.client.blocking import BlockingConnection
from raftkv.client.protocol import Moved, Unreachable
from raftkv.errors import CommandError, NotDone, OutcomeUnknown, RaftkvError
from raftkv.settings import FIRST_GROUP

PATIENCE_S = 30.0
"""How long to go on without a leader that works on the command. Enough for elections, and for members that restart."""

RETRY_S = 0.2
REACH_S = 2.0
"""How long a member may take for a reply that needs no waiting, such as its status."""

Tell = Callable[[Status], None]


def execute(command: Sequence[str], at: str, password: str, tell: Tell) -> Any:
    """Return the reply once the command is done.

    at: the member to ask first.
    tell: called again and again with the leader's status, or with that of the asked member if no leader answers.

    Raises CommandError if the cluster refuses the command, and NotDone at once if nobody answers at `at`. If no leader
    has worked on it for PATIENCE_S, raises NotDone if this is certain, and otherwise OutcomeUnknown.
    """
    return GroupAsker(at, password).execute(command, tell)


def groups_at(at: str, password: str) -> Groups:
    """The groups of the cluster at `at`. Empty: it has only one. Raises NotDone, and the errors of the member.

    The asked member has the client address `at`, and is the first of its group: it is known to answer there."""
    try:
        status = fetch(at, password, REACH_S)
    except Unreachable as error:
        raise NotDone(f"nothing was done: {error}") from error
    groups = groups_of(status)
    if "group" in status and status["group"] not in groups:
        raise NotDone(f"nothing was done: the member at {at} is in no group that it knows. Ask another member")
    for group in groups.values():
        group["members"].sort(key=lambda each: (each["id"] != status["id"], not each["connected"]))
        if group["members"][0]["id"] == status["id"]:
            group["members"][0]["client_address"] = at
    return groups


def address_in(group: Status) -> str:
    """The client address of a member of one of `groups_at`. Raises NotDone if there is none."""
    address: str | None = next(filter(None, (member["client_address"] for member in group["members"])), None)
    if address is None:
        raise NotDone(f"nothing was done: no member of group {group['group']} is connected to the asked member")
    return address


def asker_of_first_group(groups: Groups, at: str, password: str) -> GroupAsker:
    """Group 1 decides about groups and moves, and so knows of them first. `groups`: of `groups_at`."""
    return GroupAsker(address_in(groups[FIRST_GROUP]) if groups else at, password)


def leaders_view(status: Status, password: str) -> Status:
    """The status of the leader that `status` names. `status` itself if that leader does not answer."""
    address = status.get("leader_address")
    if status.get("role") == "leader" or not address:
        return status
    try:
        return fetch(address, password, REACH_S)
    except RaftkvError:
        return status


def _tell_nobody(_status: Status) -> None:
    pass


class GroupAsker:
    """Sends commands, one after the other, to whichever member of a group answers. `at`: the one to ask first."""

    def __init__(self, at: str, password: str) -> None:
        self._password = password
        self._addresses = deque([at])
        """All known members. The first one is asked next."""

        self._has_answered = False
        self._may_be_done = False
        """Whether a command has ended in another way than with an error that promises that nothing was done."""

        self._patient_until = 0.0

    def execute(self, command: Sequence[str], tell: Tell = _tell_nobody) -> Any:
        """See the function `execute`. After a command that was done, NotDone is never raised."""
        reply = self._until_done(command, tell)
        self._may_be_done = True
        return reply

    def status(self) -> Status:
        """The leader's status, if it answers. Raises as `execute`."""
        return leaders_view(self._until_done(("RAFT.STATUS",), _tell_nobody), self._password)

    def _until_done(self, command: Sequence[str], tell: Tell) -> Any:
        self._patient_until = time.monotonic() + PATIENCE_S
        while True:
            address = self._addresses[0]
            try:
                return self._ask(address, command, tell)
            except Unreachable as error:
                reason = str(error)
                if not self._has_answered:  # the address is wrong, or nobody runs there: waiting does not help
                    raise self._failure(reason, command) from error
                self._addresses.rotate(-1)
            except (NotDone, OutcomeUnknown) as error:
                reason = f"{address}: {error}"
                self._may_be_done |= isinstance(error, OutcomeUnknown)
                if isinstance(error, Moved) and error.leader:
                    self._learn(error.leader)
                    self._addresses.rotate(-self._addresses.index(error.leader))
            except CommandError as error:
                if (command[0], error.code) != ("RAFT.GROUP", "TIMEOUT"):  # a move goes on: only the wait has ended
                    raise
                reason, self._may_be_done = f"{address}: {error}", True
            if time.monotonic() >= self._patient_until:
                raise self._failure(reason, command)
            time.sleep(RETRY_S)

    def _ask(self, address: str, command: Sequence[str], tell: Tell) -> Any:
        with BlockingConnection(address, REACH_S, self._password) as connection:
            status = connection.call("RAFT.STATUS")
            self._learn_from(status)
            self._has_answered = True
            if command[0] == "RAFT.STATUS":
                return status
            try:
                return connection.call_patiently(*command, look=lambda: tell(self._look(address)))
            except Unreachable:
                self._may_be_done = True
                raise
            except NotDone:  # it may come at once, and for a long time
                tell(status)
                raise

    def _look(self, address: str) -> Status:
        status = fetch(address, self._password, REACH_S)
        self._learn_from(status)
        view = leaders_view(status, self._password)
        if view.get("role") == "leader":
            self._patient_until = time.monotonic() + PATIENCE_S
        return view

    def _learn_from(self, status: Status) -> None:
        for peer in status.get("peers", ()):
            self._learn(peer.get("client_address"))

    def _learn(self, address: str | None) -> None:
        if address and address not in self._addresses:
            self._addresses.append(address)

    def _failure(self, reason: str, command: Sequence[str]) -> RaftkvError:
        if not self._may_be_done:
            return NotDone(f"nothing was done: {reason}")
        listing = "raftkv status" if command[0] in ("RAFT.GROUP", "RAFT.STATUS") else "raftkv member list"
        return OutcomeUnknown(
            f"it is not certain whether this was done, or will still be done ({reason}). See `{listing}`. It"
            " is harmless to give the same command again"
        )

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
from raftkv.errors import NotDone, OutcomeUnknown, RaftkvError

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
    return _Request(command, at, password, tell).until_done()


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


def leaders_view(status: Status, password: str) -> Status:
    """The status of the leader that `status` names. `status` itself if that leader does not answer."""
    address = status.get("leader_address")
    if status.get("role") == "leader" or not address:
        return status
    try:
        return fetch(address, password, REACH_S)
    except RaftkvError:
        return status


class _Request:
    def __init__(self, command: Sequence[str], at: str, password: str, tell: Tell) -> None:
        self._command, self._password, self._tell = command, password, tell
        self._addresses = deque([at])
        """All known members. The first one is asked next."""

        self._was_sent = False
        self._may_be_done = False
        """Whether an attempt ended in another way than with an error that promises that nothing was done."""

        self._patient_until = time.monotonic() + PATIENCE_S

    def until_done(self) -> Any:
        while True:
            address = self._addresses[0]
            try:
                return self._ask(address)
            except Unreachable as error:
                reason = str(error)
                if not self._was_sent:  # the address is wrong, or nobody runs there: waiting does not help
                    raise self._failure(reason) from error
                self._may_be_done = True
                self._addresses.rotate(-1)
            except (NotDone, OutcomeUnknown) as error:
                reason = f"{address}: {error}"
                is_certain = str(error).startswith(("CLUSTERDOWN ", "MOVED ")) or "nothing was changed" in str(error)
                self._may_be_done |= not is_certain
                if isinstance(error, Moved) and error.leader:
                    self._learn(error.leader)
                    self._addresses.rotate(-self._addresses.index(error.leader))
            if time.monotonic() >= self._patient_until:
                raise self._failure(reason)
            time.sleep(RETRY_S)

    def _ask(self, address: str) -> Any:
        with BlockingConnection(address, REACH_S, self._password) as connection:
            self._learn_from(connection.call("RAFT.STATUS"))
            self._was_sent = True
            return connection.call_patiently(*self._command, look=lambda: self._look(address))

    def _look(self, address: str) -> None:
        status = fetch(address, self._password, REACH_S)
        self._learn_from(status)
        view = leaders_view(status, self._password)
        if view.get("role") == "leader":
            self._patient_until = time.monotonic() + PATIENCE_S
        self._tell(view)

    def _learn_from(self, status: Status) -> None:
        for peer in status.get("peers", ()):
            self._learn(peer.get("client_address"))

    def _learn(self, address: str | None) -> None:
        if address and address not in self._addresses:
            self._addresses.append(address)

    def _failure(self, reason: str) -> RaftkvError:
        if not self._may_be_done:
            return NotDone(f"nothing was done: {reason}")
        listing = "raftkv group list" if self._command[0] == "RAFT.GROUP" else "raftkv member list"
        return OutcomeUnknown(
            f"it is not certain whether this was done, or will still be done ({reason}). See `{listing}`. It"
            " is harmless to give the same command again"
        )

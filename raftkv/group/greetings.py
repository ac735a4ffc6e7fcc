"""How a leader begins to work for a member, so that a change of the leader neither loses nor repeats anything.

Every member asks the leader for two things: to put its clients' writes into the log (`forwarding.py`), and to keep its
waiting clients in the queue (`waiting_clients.py`). When the leader dies, the member must know what became of each
request. It finds out by itself, because it applies every committed entry, and because of these rules::

    leader                                               member
      │ ── Greeting 3 of term 8, my newest entry is 71 ──> │
      │                                                    │ applies entry 71
      │ <────── requests that name this greeting ───────── │

1. A leader greets each member, itself too, when it has committed an entry of its own, and whenever a link is new. It
   then forgets everything that this member has asked for before and that is not in the log. The greeting names the
   leader's newest entry.
2. Once the member has applied this entry, the fate of all earlier requests is certain. Either an applied entry names
   them, or no entry ever will. The member then asks for the latter again.
3. Each request names the greeting that it follows. The leader ignores requests that follow another one.

**Why this is certain.** The leader has committed an entry of its own term, so no entry of an earlier leader can be
committed behind it. What this leader itself still held, or what was on its way in a socket, follows an older greeting.
If any rule is left out, the simulator finds a write or an element that is lost or given twice.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from typing import Final

from raftkv.group.outbound import Outbound
from raftkv.group.state import ReplicatedState
from raftkv.raft.node import Node
from raftkv.raft.state import Role
from raftkv.wire.peer import Greeting, PeerMessage

NOBODY: Final = Greeting(0, 0, 0)

Send = Callable[[int, PeerMessage], None]
"""Sends a message to a member, which may be this one."""


class Greeter:
    """The leader's end."""

    def __init__(self, node: Node, links: Outbound, send: Send, forget: Callable[[int], None]) -> None:
        """`forget`: forgets everything that a member has asked for and that is not in the log."""
        self._node = node
        self._links = links
        self._send = send
        self._forget = forget
        self._term = 0
        """The term in which this member has greeted the others."""

        self._numbers: dict[int, int] = {}
        """Member -> the number of its newest greeting in this term."""

        self._last = 0

    def lead(self) -> None:
        """This member leads from now on, and has applied all entries of earlier terms."""
        self._term = self._node.term
        self._numbers.clear()
        for member in (self._node.id, *sorted(self._links.connected)):
            self._greet(member)

    def on_link_up(self, member: int) -> None:
        if self._node.role is Role.LEADER and self._node.term == self._term:
            self._greet(member)

    def on_link_down(self, member: int) -> None:
        self._numbers.pop(member, None)
        self._forget(member)

    def _greet(self, member: int) -> None:
        self._forget(member)
        self._last += 1
        self._numbers[member] = self._last
        self._send(member, Greeting(self._term, self._last, self._node.log.last_index, True))

    def has_greeted(self, member: int, term: int, number: int) -> bool:
        """Whether a request of `member` follows the newest greeting, so that it counts."""
        node = self._node
        return node.role is Role.LEADER and term == node.term == self._term and self._numbers.get(member) == number


class Greeted:
    """The member's end."""

    def __init__(self, node: Node, state: ReplicatedState, settle: Callable[[], None]) -> None:
        """`settle` is called when the fate of all requests that follow older greetings is certain."""
        self._node = node
        self._state = state
        self._settle = settle
        self.awaited: deque[tuple[int, Callable[[], None]]] = deque()
        """See `after`. If there is any, call `on_applied` after entries were applied."""

        self._arrived: dict[int, Greeting] = {}
        """Member -> its newest greeting. A greeting may arrive before this member knows that its sender leads."""

        self.greeting = NOBODY
        """The greeting that counts, and its leader."""

        self.leader_id = 0
        self.is_settled = True
        """Whether this member has applied the entry that the greeting names."""

    @property
    def is_current(self) -> bool:
        """Whether the present leader has greeted this member."""
        return self.leader_id == self._node.leader_id and self.greeting.term == self._node.term

    def on_greeting(self, sender: int, greeting: Greeting) -> None:
        self._arrived[sender] = greeting
        self.on_leader()

    def on_leader(self) -> None:
        """Another member may lead now. Follow its greeting, if it has arrived."""
        leader_id = self._node.leader_id or 0
        greeting = self._arrived.get(leader_id)
        if greeting is None or greeting is self.greeting or greeting.term != self._node.term:
            return
        self.leader_id, self.greeting, self.is_settled = leader_id, greeting, False
        self.awaited.clear()  # the new greeting settles all that
        self.after(greeting.index, self._on_settled)

    def after(self, index: int, then: Callable[[], None]) -> None:
        """The leader has forgotten requests, and only entries up to `index` may still name them. Call `then` when this
        entry is applied, unless another greeting comes first."""
        self.awaited.append((index, then))
        self.on_applied()

    def on_applied(self) -> None:
        while self.awaited and self._state.applied >= self.awaited[0][0]:
            self.awaited.popleft()[1]()

    def _on_settled(self) -> None:
        self.is_settled = True
        self._settle()

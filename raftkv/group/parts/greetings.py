"""How a leader begins to work for a member, so that a change of the leader neither loses nor repeats anything.

Every member asks the leader for two things: to put its clients' writes into the log (`forwarding.py`), and to keep its
waiting clients in the queue (`waiting/`). When the leader dies, the member must know what became of each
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
from collections.abc import Callable, Sequence
from typing import Final

from raftkv.group.part import Applied, Group, Handlers, Part, Tick
from raftkv.raft.state import Role
from raftkv.wire.peer import Greeting

NOBODY: Final = Greeting(0, 0, 0)


class Greeter(Part):
    """The leader's end."""

    def __init__(self, group: Group) -> None:
        super().__init__(group)
        self.forgetting: list[Callable[[int], None]] = []
        """Each of these forgets what a member has asked for, unless it is in the log."""

        self._node = group.node
        self._term = 0
        """The term in which this member has greeted the others."""

        self._numbers: dict[int, int] = {}
        """Member -> the number of its newest greeting in this term."""

        self._last = 0

    def on_lead(self) -> None:
        self._term = self._node.term
        self._numbers.clear()
        for member in (self._node.id, *sorted(self.group.links.connected)):
            self._greet(member)

    def on_link(self, peer: int, *, is_up: bool) -> None:
        if is_up and self._node.role is Role.LEADER and self._node.term == self._term:
            self._greet(peer)
        else:
            self._forget(peer)

    def _forget(self, member: int) -> None:
        self._numbers.pop(member, None)
        for forget in self.forgetting:
            forget(member)

    def _greet(self, member: int) -> None:
        self._forget(member)
        self._last += 1
        self._numbers[member] = self._last
        self.group.send(member, Greeting(self._term, self._last, self._node.log.last_index, True))

    def has_greeted(self, member: int, term: int, number: int) -> bool:
        """Whether a request of `member` follows the newest greeting, so that it counts."""
        node = self._node
        return node.role is Role.LEADER and term == node.term == self._term and self._numbers.get(member) == number


class Greeted(Part):
    """The member's end."""

    def __init__(self, group: Group) -> None:
        super().__init__(group)
        self.settling: list[Callable[[], None]] = []
        """Each of these is called when the fate of all requests that follow older greetings is certain."""

        self._node = group.node
        self._awaited: deque[tuple[int, Callable[[], None]]] = deque()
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

    def messages(self) -> Handlers:
        return {Greeting: self._on_greeting}

    def _on_greeting(self, sender: int, greeting: Greeting) -> None:
        self._arrived[sender] = greeting
        self.on_role(())

    def on_tick(self, tick: Tick) -> None:
        self.on_role(())  # the term may have changed without the leader

    def on_role(self, entered: Sequence[Role]) -> None:
        """Another member may lead now. Follow its greeting, if it has arrived."""
        leader_id = self._node.leader_id or 0
        greeting = self._arrived.get(leader_id)
        if greeting is None or greeting is self.greeting or greeting.term != self._node.term:
            return
        self.leader_id, self.greeting, self.is_settled = leader_id, greeting, False
        self._awaited.clear()  # the new greeting settles all that
        self.after(greeting.index, self._on_settled)

    def after(self, index: int, then: Callable[[], None]) -> None:
        """The leader has forgotten requests, and only entries up to `index` may still name them. Call `then` when this
        entry is applied, unless another greeting comes first."""
        self._awaited.append((index, then))
        self.wake()
        self.on_restored()

    def step(self) -> bool:
        return bool(self._awaited)

    def on_applied(self, applied: Applied) -> None:
        if self._awaited:
            self.on_restored()

    def on_restored(self) -> None:
        while self._awaited and self.group.state.applied >= self._awaited[0][0]:
            self._awaited.popleft()[1]()

    def _on_settled(self) -> None:
        self.is_settled = True
        for settle in self.settling:
            settle()

"""Changes of users and of shared settings: clients hear of them, and no command slips through by older rights.

Each member checks the rights of its own clients. So members tell each other which change of users they have applied
(`UsersKnown`), and the leader takes commands only from members that know the newest one. A request that has waited is
checked again before it goes.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping

from raftkv.commands.failures import NO_QUORUM, RIGHTS_CHANGED
from raftkv.group.events import SettingsChanged
from raftkv.group.part import Applied, Handlers, Part, ReplicaContext
from raftkv.group.request import Request, apart, by_age
from raftkv.group.timeouts import Timeouts
from raftkv.wire.peer import UsersKnown


class UserChanges(Part):
    def __init__(self, group: ReplicaContext, timeouts: Timeouts) -> None:
        super().__init__(group)
        self.is_still_allowed: Callable[[Request], bool] = lambda _: True
        """Whether the clients of a request that has waited may still send its commands."""

        self.known: dict[int, int] = {}
        """Member -> the entry with the last change of users that it has applied."""

        self.shared_known: dict[int, int] = {}
        """Member, this one too -> its `GroupTable.shared_index`."""

        self.requeue: Callable[[Request], None] = lambda request: group.pending.requeue([request])
        """Takes a request that may go again."""

        self.holders = [timeouts.take_older_than]
        """Each of these gives up its requests that arrived before a time, and that have not left this member."""

        self.index = group.state.system_machine.users.index
        """The entry with the last change of users that this member has applied."""

        self.have_changed = bool(self.index)
        """Whether clients have not heard of the last change yet. Until then, no request may go on."""

        self._timeouts = timeouts
        self._settings: Mapping[str, str] = {}

    def messages(self) -> Handlers:
        return {UsersKnown: self._on_known}

    def _on_known(self, sender: int, message: UsersKnown) -> None:
        self.known[sender], self.shared_known[sender] = message.index, message.shared_index

    @property
    def _linked(self) -> list[int]:
        return [*self.group.links.connected, *self.group.links.foreign]

    def are_known_everywhere(self, index: int) -> bool:
        """Whether all members with a link to this one have applied the change of users in entry `index`."""
        return all(self.known.get(peer, 0) >= index for peer in self._linked)

    def on_link(self, peer: int, *, is_up: bool) -> None:
        if is_up:
            self.known[peer] = self.shared_known[peer] = 0
            self._tell([peer])

    def on_applied(self, applied: Applied) -> None:
        state = self.group.state.system_machine
        if applied.is_system and (state.settings is not self._settings or state.users.index != self.index):
            self.on_restored()

    def on_restored(self) -> None:
        state = self.group.state.system_machine
        self.have_changed = self.have_changed or state.users.index != self.index
        self._settings, self.index = state.settings, state.users.index
        self._tell(self._linked)
        self.group.events.append(SettingsChanged())

    def on_shared(self, shared_index: int) -> None:
        if shared_index != self.shared_known.get(self.group.node.id):
            self.shared_known[self.group.node.id] = shared_index
            self._tell(self._linked)
            self.group.ask_turn()

    def _tell(self, peers: Iterable[int]) -> None:
        shared_index = self.shared_known.get(self.group.node.id, 0)
        if self.index or shared_index:
            for peer in peers:
                self.group.links.send(peer, UsersKnown(self.index, shared_index))

    def reconsider(self) -> None:
        """Ask `is_still_allowed` about all waiting requests, because users have changed. A member that was behind has
        let its clients send them by older rules."""
        self.try_again([request for take in self.holders for request in take(self.group.node.now_ms + 1)])

    def try_again(self, requests: list[Request], group: ReplicaContext | None = None) -> None:
        """These requests were certainly not executed. `group`: by whom, if that is another group."""
        self.group.ask_turn()
        late, requests = by_age(requests, self.group.node.now_ms - self._timeouts.patience_ms)
        for request in late:
            request.responder.on_not_done((group or self.group).named(NO_QUORUM))
        for request in requests:
            if request.responder.remote:
                self.group.pending.requeue([request])
            elif self.is_still_allowed(request):
                self.requeue(request)
            elif request.clients > 1:
                self.try_again(apart(request))
            else:
                request.responder.on_not_done(RIGHTS_CHANGED)

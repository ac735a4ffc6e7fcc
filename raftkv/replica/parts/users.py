"""Changes of users and of shared settings: clients hear of them, and no command slips through by older rights.

Each member checks the rights of its own clients. So members tell each other which change of users they have applied
(`UsersKnown`), and the leader takes commands only from members that know the newest one. A request that has waited is
checked again before it goes (`replica/permissions.py`).
"""

from collections.abc import Iterable, Mapping, Sequence

from raftkv.commands.failures import NO_LEADER, USERS_OUTDATED
from raftkv.raft.state import Role
from raftkv.replica.events import SettingsChanged, UsersOutdated
from raftkv.replica.part import Applied, Handlers, Part, ReplicaContext, Tick
from raftkv.replica.request import PendingRequests, Request
from raftkv.wire.peer import UsersKnown


class UserChanges(Part):
    def __init__(self, replica_context: ReplicaContext) -> None:
        super().__init__(replica_context)
        self.known: dict[int, int] = {}
        """Member -> the entry with the last change of users that it has applied."""

        self.shared_known: dict[int, int] = {}
        """Member, this one too -> its `GroupTable.shared_index`."""

        self.index = replica_context.state.system_machine.users.index
        """The entry with the last change of users that this member has applied."""

        self.have_changed = bool(self.index)
        """Whether clients have not heard of the last change yet. Until then, no request may go on."""

        self._settings: Mapping[str, str] = {}
        self._missed = 0
        """The newest change of users for which a request has waited in vain."""

    def messages(self) -> Handlers:
        return {UsersKnown: self._on_known}

    def _on_known(self, sender: int, message: UsersKnown) -> None:
        self.known[sender], self.shared_known[sender] = message.index, message.shared_index

    @property
    def _linked(self) -> list[int]:
        return [*self.replica_context.links.connected, *self.replica_context.links.foreign]

    def are_known_everywhere(self, index: int) -> bool:
        """Whether all members with a link to this one have applied the change of users in entry `index`."""
        return all(self.known.get(peer, 0) >= index for peer in self._linked)

    @property
    def are_outdated(self) -> bool:
        return self.index < self._missed

    def refuse(self, request: Request, needed: int = 0) -> None:
        """A request has waited in vain for a change of users, so its clients should move. `needed`: the entry of
        that change, if a leader has named it."""
        self._missed = max(self._missed, needed)
        replica_context = self.replica_context
        replica_context.events.append(UsersOutdated(tuple(request.original.senders)))
        if replica_context.node.leader_id is None:  # this member gets newer users only through the log of its own group
            request.responder.on_not_done(replica_context.named(NO_LEADER))
        else:
            request.responder.on_not_done(USERS_OUTDATED.format(group=replica_context.settings.group))

    def on_role(self, entered: Sequence[Role]) -> None:
        self._missed = 0  # a faulty leader may have asked for an entry that never comes

    def on_link(self, peer: int, *, is_up: bool) -> None:
        if is_up:
            self._missed = 0  # the same for a leader of another shard
            self.known[peer] = self.shared_known[peer] = 0
            self._tell([peer])

    def on_applied(self, applied: Applied) -> None:
        state = self.replica_context.state.system_machine
        if applied.is_system and (state.settings is not self._settings or state.users.index != self.index):
            self.on_restored()

    def on_restored(self) -> None:
        state = self.replica_context.state.system_machine
        self.have_changed = self.have_changed or state.users.index != self.index
        self._settings, self.index = state.settings, state.users.index
        self._tell(self._linked)
        self.replica_context.events.append(SettingsChanged())

    def on_shared(self, shared_index: int) -> None:
        if shared_index != self.shared_known.get(self.replica_context.node.id):
            self.shared_known[self.replica_context.node.id] = shared_index
            self._tell(self._linked)
            self.replica_context.ask_turn()

    def _tell(self, peers: Iterable[int]) -> None:
        shared_index = self.shared_known.get(self.replica_context.node.id, 0)
        if self.index or shared_index:
            for peer in peers:
                self.replica_context.links.send(peer, UsersKnown(self.index, shared_index))


class RequiredUsers:
    """The ACL change that this member must apply before a leader takes its commands."""

    def __init__(self, users: UserChanges) -> None:
        self._users = users
        self._index = self._missing_since_ms = 0

    @property
    def are_missing(self) -> bool:
        return self._users.index < self._index

    def require(self, index: int) -> None:
        if not self.are_missing:
            self._missing_since_ms = self._users.replica_context.node.now_ms
        self._index = max(self._index, index)

    def reset(self) -> None:
        self._index = 0

    def refuse_late(self, pending: PendingRequests, tick: Tick) -> None:
        """Refuse timed-out requests once the change has been missing for `no_leader_wait_ms`. A request's age is not
        enough, because it may have spent that time on retries."""
        if self.are_missing and self._missing_since_ms < tick.leaderless_ms:
            for request in pending.give_up_older_than(tick.leaderless_ms):
                self._users.refuse(request, self._index)

"""Announces changes of leadership and membership as events. Each turn compares the core with what was announced."""

from raftkv.raft.node import Node
from raftkv.raft.state import Role
from raftkv.replica.events import Event, MembersChanged, RoleChanged


class RoleEvents:
    def __init__(self, node: Node, events: list[Event]) -> None:
        self.leadership: tuple[Role, int, int | None] | None = None
        """The role, term and leader in the last `RoleChanged`."""

        self.members = node.members
        self._node = node
        self._events = events

    def on_leadership_changed(self) -> None:
        node = self._node
        self.leadership = node.role, node.term, node.leader_id
        self._events.append(RoleChanged(node.role.value, node.term, node.leader_id))

    def on_members_changed(self) -> None:
        self.members = self._node.members
        self._events.append(MembersChanged())

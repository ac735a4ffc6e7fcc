"""What happens in a Raft group without anybody asking: the third part of the group's interface (`Replica.take_events`).

A member takes the events after each turn, and passes them on to those that they concern. Every member applies every
entry, so each member gets the events of its own clients, in the order of the log.
"""

from __future__ import annotations

import msgspec

from raftkv.commands.replies import Error, Reply


class RoleChanged(msgspec.Struct, frozen=True, gc=False):
    """This member has another role, term or leader. `role`: see `GroupStatus`."""

    role: str
    term: int
    leader_id: int | None


class PeerConnected(msgspec.Struct, frozen=True, gc=False):
    """There is a new link to another member."""

    peer_id: int


class MembersChanged(msgspec.Struct, frozen=True, gc=False):
    """Another membership is in force, committed or not."""


class SettingsChanged(msgspec.Struct, frozen=True, gc=False):
    """An entry has changed settings that all members share, or users."""


class ClientServed(msgspec.Struct, frozen=True, gc=False):
    """The state machine has answered a client that was waiting, while it executed a command of somebody else
    (`Context.serve`). `ticket`: names the waiting client, in the whole cluster."""

    ticket: int
    reply: Reply


class KeysChanged(msgspec.Struct, frozen=True, gc=False):
    """Keys have changed that clients of this member have cached (`Changes.report_changes`).

    keys: (key, ticket of the client that has changed it), in order. The key is None if any key may have changed. The
    ticket is nearly always 0: see `Context.origin`.
    """

    keys: list[tuple[bytes | None, int]]


class Published(msgspec.Struct, frozen=True, gc=False):
    """The state machine has published messages to channels (`Context.publish`), while it applied one entry. Every
    member gets this event, and tells its own clients. messages: as in `Context.published`."""

    messages: list[tuple[bytes, bytes, bool]]


class WaitEnded(msgspec.Struct, frozen=True, gc=False):
    """A client no longer waits (`WaitingClients.begin`). It was certainly not served, and never will be.

    refusal: None if the client has stopped waiting itself (`WaitingClients.stop`). Otherwise the error for the client:
        why it cannot wait here.
    """

    ticket: int
    refusal: Error | None = None


class WaitLost(msgspec.Struct, frozen=True, gc=False):
    """A client no longer waits, and nobody here can tell whether it was served. `error` is for the client.

    If it turns out later that the client was served, there is a `ClientServed` as well.
    """

    ticket: int
    error: Error


Event = (
    RoleChanged
    | MembersChanged
    | PeerConnected
    | SettingsChanged
    | ClientServed
    | WaitEnded
    | WaitLost
    | Published
    | KeysChanged
)

"""RAFT.NODE, RAFT.TRANSFER_LEADER and RAFT.TRIGGER_ELECTION: who belongs to the cluster, and who leads it.

Changes of the members go to the leader, whichever member is asked (`replica/parts/members.py`), and are answered when
they are committed. They name the state that is wanted, so repeating them is harmless.
"""

from collections.abc import Sequence
from typing import Final

from raftkv.commands.command import Kind
from raftkv.commands.failures import LEASE_IN_FORCE, Failure
from raftkv.commands.replies import OK, Encoded, Reply
from raftkv.errors import LeaseInForce
from raftkv.frontend.access import moved
from raftkv.frontend.cluster_view import own_view, peers
from raftkv.frontend.frontend import ClientState
from raftkv.frontend.no_reply import NO_REPLY, NoReply
from raftkv.frontend.specs import LocalSpecs
from raftkv.machine.interface import IN_DATABASE_0
from raftkv.raft.membership import Membership
from raftkv.replica.request import INTERNAL, OwnResponder, Request

command: Final = LocalSpecs("server", in_transaction="refused")


class Asked(OwnResponder):
    """The `Responder` of one client's command."""

    def __init__(self, client: ClientState, argv: list[bytes]) -> None:
        self.resp3 = client.resp3
        self.reply: Reply | NoReply = NO_REPLY
        self._frontend = client.frontend
        self._argv = argv

    def on_replies(self, replies: list[Reply], start: int, stop: int) -> None:  # noqa: ARG002
        self.reply = replies[start]

    def on_encoded(self, replies: Sequence[bytes]) -> None:
        self.reply = Encoded(replies[0])

    def on_redirect(self, leader_id: int) -> None:
        self.reply = moved(self._frontend, self._argv, leader_id)

    def on_failed(self, error: Failure) -> None:
        self.reply = error


@command("raft.node|add", -4, "admin noscript")
@command("raft.node|remove", 3, "admin noscript")
@command("raft.node|promote", 3, "admin noscript")
@command("raft.node|demote", 3, "admin noscript")
@command("raft.transfer_leader", -1, "admin noscript")
def ask_leader(client: ClientState, argv: list[bytes]) -> Reply | NoReply:
    """Have the leader execute a command of kind ADMIN."""
    asked = Asked(client, argv)
    client.frontend.replica.router.submit(
        Request(Kind.ADMIN, [argv], IN_DATABASE_0, sum(map(len, argv)), asked, INTERNAL)
    )
    return client.answer_when(lambda: asked.reply)


@command("raft.node|list", 2, "loading stale", acl="admin dangerous")
def node_list(client: ClientState, argv: list[bytes]) -> Reply:  # noqa: ARG001
    """One map for each member, this one included. `raftkv member list` shows them."""
    status = client.frontend.replica.status()
    return [
        {
            b"id": member.id,
            b"role": _role_of(status.membership, member.id),
            b"peer_address": member.peer_address,
            b"client_address": member.client_address,
            b"leads": int(member.id == status.leader_id),
            b"connected": int(member.is_connected),
            b"match": member.match,
        }
        for member in sorted([own_view(client.frontend), *peers(client.frontend)], key=lambda member: member.id)
    ]


def _role_of(membership: Membership, member_id: int) -> str:
    if member_id in membership.voters:
        return "joining" if membership.outgoing and member_id not in membership.outgoing else "voter"
    if member_id in membership.outgoing:
        return "leaving"
    if member_id in membership.joining:
        return "joining"
    return "learner" if member_id in membership.learners else "none"


@command("raft.trigger_election", 1, "admin noscript fast")
def trigger_election(client: ClientState, argv: list[bytes]) -> Reply:  # noqa: ARG001
    try:
        client.frontend.replica.trigger_election()
    except LeaseInForce as error:
        return LEASE_IN_FORCE.format(explanation=error.explanation)
    return OK


command.container("raft.node")

"""The refusal of members that run a release before 0.16.0.

A new leader activates the minimum level at once (`replica/system/levels.py`), at which such members would exit. So they
get no link, and Raft sees a partition. This member keeps running, because a forgotten process must not stop a cluster.

Releases 0.7.0 to 0.15.0 have the protocol version of 0.16.0, so their handshake passes. But their `MachineOffer` names
their data format, and arrives before any vote can.
"""

from __future__ import annotations

from typing import Final

from raftkv.replica.system.formats import MINIMUM_FORMAT
from raftkv.runtime.peers.failures import LinkRefused
from raftkv.runtime.peers.links import Links
from raftkv.wire.peer import PROTOCOL_VERSION_OLDEST, Hello, HelloReply, MachineOffer

NEXT_STEP: Final = (
    "Take a backup with the old release, stop all members, and start all with the new one. Or return the new members to"
    " the old release, and upgrade to 0.16.0 first: see docs/operations/upgrades.md#from-an-earlier-release"
)


class OldRelease(LinkRefused):
    def __init__(self, member_id: int) -> None:
        remedy = "stop all members, then start all with the new release"
        super().__init__(f"member {member_id} runs a release before 0.16.0: {remedy}", NEXT_STEP)


class OldReleases:
    """The processes of other members that are known to run such a release."""

    def __init__(self, links: Links) -> None:
        self._links = links
        self._instances: dict[int, int] = {}
        """Member -> the `Hello.instance` of its process. Without this, both members would reconnect in a loop."""

        links.receivers[MachineOffer] = self._on_offer

    def include(self, said: Hello | HelloReply) -> bool:
        return said.protocol < PROTOCOL_VERSION_OLDEST or self._instances.get(said.member_id) == said.instance

    def _on_offer(self, peer_id: int, offer: MachineOffer) -> None:
        links = self._links
        if (link := links.get(peer_id)) is None:
            return
        if offer.format < MINIMUM_FORMAT:
            self._instances[peer_id] = link.instance
            error = OldRelease(peer_id)
            link.close(str(error))
            raise error  # drops the messages that have arrived behind the offer
        (links.on_foreign_message if link.foreign_group else links.on_message)(peer_id, offer)

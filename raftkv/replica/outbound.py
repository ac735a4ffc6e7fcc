"""Messages to the other members, and which members are linked.

A message waits here for the end of the turn.
"""

from collections.abc import Sequence

from raftkv.raft.node import Output
from raftkv.replica.message_order import MessageOrder
from raftkv.wire.peer import PROTOCOL_VERSION, PeerMessage


class Outbound:
    def __init__(self) -> None:
        self.connected: set[int] = set()
        """The linked members of this group."""

        self.foreign: dict[int, int] = {}
        """Linked member of another group -> its group."""

        self.heard_ms: dict[int, int] = {}
        """Linked member of another group -> when it was last heard."""

        self.sends: list[tuple[int, PeerMessage]] = []
        """The messages that leave with the next turn: (member, message)."""

        self.protocols: dict[int, int] = {}
        """Linked member -> the version of the messages that may be sent to it (`wire/peer.py`)."""

        self.message_order = MessageOrder()
        self._numbers: dict[int, int] = {}
        """Member -> how many links to it there have been."""

    def on_up(self, peer: int, protocol: int = PROTOCOL_VERSION) -> None:
        self.connected.add(peer)
        self.protocols[peer] = protocol
        self._numbers[peer] = self._numbers.get(peer, 0) + 1

    def on_foreign_up(self, peer: int, group: int, now_ms: int, protocol: int) -> None:
        self.protocols[peer] = protocol
        self.foreign[peer], self.heard_ms[peer] = group, now_ms
        self._numbers[peer] = self._numbers.get(peer, 0) + 1

    def on_down(self, peer: int) -> None:
        self.connected.discard(peer)
        if self.foreign.pop(peer, None):
            del self.heard_ms[peer]
        self.sends = [addressed for addressed in self.sends if addressed[0] != peer]

    def number_of(self, peer: int) -> int:
        """A number that tells the present link to `peer` from earlier and later ones."""
        return self._numbers.get(peer, 0)

    def send(self, peer: int, message: PeerMessage) -> None:
        self.sends.append((peer, message))

    def send_on(self, peer: int, number: int, message: PeerMessage) -> bool:
        """Send a message if the link to `peer` is still the same. Returns whether it is."""
        is_same = self.number_of(peer) == number and (peer in self.connected or peer in self.foreign)
        if is_same:
            self.send(peer, message)
        return is_same

    def take(self, output: Output, chunks: Sequence[tuple[int, PeerMessage]]) -> list[tuple[int, PeerMessage]]:
        """The messages that leave now: those of the core, the pieces of a snapshot, and all others."""
        sends, self.sends = self.sends, []
        sends += output.now
        sends += chunks
        return sends

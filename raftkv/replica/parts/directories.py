"""The leader lists the token of each member's data directory (`raft/directories.py`).

Before it replaces a token, it commits an empty entry, the *probe*. A member whose disk hangs still answers heartbeats.
If the replacement needed that member, it would stay uncommitted, and meanwhile not even the old directory would count,
although its volume may only have been unmounted for a moment.
"""

import msgspec

from raftkv.raft.directories import list_tokens, unlisted_tokens
from raftkv.replica.part import Applied, Part, ReplicaContext, Tick
from raftkv.replica.proposer import Proposer


class _Probe(msgspec.Struct, frozen=True):
    """The empty entry that has to be committed before a token is replaced.

    tokens: those that were unlisted when the entry at `index` was proposed.
    """

    term: int
    tokens: dict[int, int]
    index: int


class Directories(Part):
    def __init__(self, replica_context: ReplicaContext, proposer: Proposer) -> None:
        super().__init__(replica_context)
        self._proposer = proposer
        self._probe: _Probe | None = None

    def on_tick(self, tick: Tick) -> None:
        self._wake_if_due()

    def on_link(self, peer: int, *, is_up: bool) -> None:
        self._wake_if_due()

    def on_applied(self, applied: Applied) -> None:
        if applied.is_system or applied.context.index == self.replica_context.node.membership_index:
            self._wake_if_due()

    def poll(self) -> bool:
        node, tokens, probe = self.replica_context.node, self._unlisted(), self._probe
        if tokens.keys() & node.membership.tokens.keys():
            if probe is None or (probe.term, probe.tokens) != (node.term, tokens):
                self._probe = _Probe(node.term, tokens, self._proposer.propose_system([]))
                return False
            if node.log.commit < probe.index:
                return False
        if tokens:
            self._probe = None  # if another change is in progress, the next attempt needs a new probe
            list_tokens(node, self.replica_context.links.connected)
        return False

    def _unlisted(self) -> dict[int, int]:
        return (
            unlisted_tokens(self.replica_context.node, self.replica_context.links.connected)
            if self.replica_context.may_propose
            else {}
        )

    def _wake_if_due(self) -> None:
        if self._unlisted():
            self.wake()
        else:
            self._probe = None  # a volume that has returned may have committed it

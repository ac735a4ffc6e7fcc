"""Sending a snapshot to members that need entries which the log no longer has. The file goes in pieces, as fast as they
take it.

    offer ->            which snapshot, and how many bytes
          <- offset     how many bytes are there already: after a broken link, nothing is sent twice
    piece, piece ->     a few ahead of the acknowledgements, within the limit for each second
          <- offset
          <- installed  handled by the core (`raft/replication.py`): the log goes on after the snapshot

A member that is silent for a while gets a new offer. The file stays readable while it is being sent, even if a newer
snapshot has replaced it.

The log keeps the entries after this snapshot until the member has caught up (`log_needed_from`). Otherwise the member
would have to begin with a newer snapshot, and on a busy cluster again and again. The log may be cut when the link
breaks, or when the member comes no nearer for a while. Otherwise a disk that hangs there would fill up the disk here.
"""

import sys
from collections.abc import Iterable, Mapping
from typing import Final

import msgspec

from raftkv.raft.messages import SnapshotChunk, SnapshotReply
from raftkv.raft.state import Progress
from raftkv.storage.interface import SnapshotInfo, SnapshotReader, SnapshotStore

WINDOW_CHUNKS: Final = 4
SILENCE_MS_MAX: Final = 2000
"""How long an offer or a piece may stay unanswered before a new offer."""

PATIENCE_MS: Final = 60_000
"""How long the log keeps entries for a member that comes no nearer."""


class _Transfer:
    """One snapshot on its way to one member. `sent` is None until the offer is answered."""

    def __init__(self, info: SnapshotInfo, reader: SnapshotReader, now_ms: int) -> None:
        self.info = info
        self.reader = reader
        self.sent: int | None = None
        self.acknowledged = 0
        self.heard_ms = now_ms
        self.most_bytes = 0
        self.moved_ms = now_ms
        """When the member first had `most_bytes`. This is the most that it has ever had of this snapshot: it may have
        lost everything since, and begun again."""

        self.offered = False

    def is_stuck(self, now_ms: int) -> bool:
        return self.acknowledged < self.info.size_bytes and now_ms - self.moved_ms > PATIENCE_MS


class _CatchingUp(msgspec.Struct):
    """A member that has installed a snapshot, and gets the entries after it.

    match: the last entry that it has.
    lag: how many of its next entries are only on the disk here: the lowest number so far, which it reached at
        `moved_ms`.
    """

    match: int
    moved_ms: int
    lag: int = sys.maxsize


class SnapshotSender:
    """The snapshot transfers to other members. `bytes_per_s_max` is the limit for all members together. 0: no limit."""

    def __init__(self, store: SnapshotStore, bytes_per_s_max: int, chunk_bytes: int) -> None:
        self._store = store
        self._chunk_bytes = chunk_bytes
        self._bytes_per_s_max = bytes_per_s_max
        self.transfers: dict[int, _Transfer] = {}
        self._catching_up: dict[int, _CatchingUp] = {}
        self._allowance = 0.0
        self._allowed_ms = 0

    @property
    def peers(self) -> dict[int, tuple[int, int]]:
        """Member -> (bytes that it has, size)."""
        return {peer: (each.acknowledged, each.info.size_bytes) for peer, each in self.transfers.items()}

    def offset_of(self, peer: int) -> int:
        """How many bytes of the snapshot the member has. 0: none is on its way."""
        transfer = self.transfers.get(peer)
        return 0 if transfer is None else transfer.acknowledged

    @property
    def log_needed_from(self) -> int | None:
        """The first entry that must stay in the log for a member with a snapshot. None: there is none."""
        matches = [each.info.meta.index for each in self.transfers.values()]
        matches += [each.match for each in self._catching_up.values()]
        return min(matches) + 1 if matches else None

    def follow(self, progress: Mapping[int, Progress], memory_first: int, now_ms: int) -> None:
        """See how far the members are that have installed a snapshot. `memory_first`: the first entry in memory. The
        log needs to keep only the entries before it."""
        for member, each in list(self._catching_up.items()):
            each.match = progress[member].match if member in progress else memory_first
            lag = memory_first - 1 - each.match
            if lag < each.lag:
                each.lag, each.moved_ms = lag, now_ms
            if lag <= 0 or now_ms - each.moved_ms > PATIENCE_MS:
                del self._catching_up[member]

    def send(self, term: int, wanting: Iterable[int], now_ms: int) -> list[tuple[int, SnapshotChunk]]:
        """The pieces to send now. `wanting`: connected members that need a snapshot."""
        wanted = sorted(wanting)
        for peer, transfer in list(self.transfers.items()):
            if peer not in wanted:
                self._catching_up[peer] = _CatchingUp(transfer.info.meta.index, now_ms)
            if peer not in wanted or transfer.is_stuck(now_ms):
                self._end(peer)
        sends: list[tuple[int, SnapshotChunk]] = []
        for peer in wanted:
            to_send = self.transfers.get(peer) or self._begin(peer, now_ms)
            if to_send is not None:
                sends += [(peer, chunk) for chunk in self._chunks(to_send, term, now_ms)]
        return sends

    def _begin(self, peer: int, now_ms: int) -> _Transfer | None:
        newest = self._store.list()[:1]
        try:
            readers = [(info, self._store.open(info)) for info in newest]
        except OSError:
            return None  # a newer one has just taken its place
        if not readers:
            return None
        self._catching_up.pop(peer, None)
        transfer = _Transfer(*readers[0], now_ms)
        self.transfers[peer] = transfer
        return transfer

    def _chunks(self, transfer: _Transfer, term: int, now_ms: int) -> list[SnapshotChunk]:
        info = transfer.info
        meta = info.meta
        if now_ms - transfer.heard_ms > SILENCE_MS_MAX:
            transfer.offered, transfer.sent, transfer.heard_ms = False, None, now_ms
        if not transfer.offered:
            transfer.offered = True
            return [SnapshotChunk(term, meta.index, meta.term, info.size_bytes, 0, b"")]
        chunks = []
        while (
            transfer.sent is not None
            and transfer.sent < info.size_bytes
            and transfer.sent - transfer.acknowledged < WINDOW_CHUNKS * self._chunk_bytes
            and self._may_send(now_ms)
        ):
            data = transfer.reader.read(transfer.sent, self._chunk_bytes)
            chunks.append(SnapshotChunk(term, meta.index, meta.term, info.size_bytes, transfer.sent, data))
            transfer.sent += len(data)
            self._allowance -= len(data)
        return chunks

    def _may_send(self, now_ms: int) -> bool:
        """Whether the limit for each second allows another piece. Unused bytes are saved up for a tenth of a second,
        and for at least one piece."""
        if not self._bytes_per_s_max:
            return True
        room = max(self._bytes_per_s_max / 10, self._chunk_bytes)
        self._allowance = min(room, self._allowance + (now_ms - self._allowed_ms) * self._bytes_per_s_max / 1000)
        self._allowed_ms = now_ms
        return self._allowance > 0

    def on_reply(self, peer: int, reply: SnapshotReply, now_ms: int) -> bool:
        """Returns whether the member had the whole snapshot, and did not accept it. The answer to an offer does not
        tell that: the member may begin anew because its own disk has failed."""
        transfer = self.transfers.get(peer)
        if transfer is None or reply.index != transfer.info.meta.index:
            return False
        has_refused = reply.offset == 0 and not reply.installed and transfer.sent is not None
        if has_refused and transfer.acknowledged == transfer.info.size_bytes:
            self._end(peer)
            return True
        if transfer.sent is None or reply.offset > transfer.sent:
            transfer.sent = reply.offset
        if reply.offset < transfer.acknowledged:
            transfer.sent = reply.offset  # it was begun anew: the receiver was restarted, or found the bytes damaged
        transfer.acknowledged = reply.offset
        transfer.heard_ms = now_ms
        if reply.offset > transfer.most_bytes:
            transfer.most_bytes, transfer.moved_ms = reply.offset, now_ms
        return False

    def on_link_up(self, peer: int) -> None:
        """Pieces that were on their way may be lost: ask the member where to go on."""
        transfer = self.transfers.get(peer)
        if transfer is not None:
            transfer.offered, transfer.sent = False, None

    def on_link_down(self, peer: int) -> None:
        self._catching_up.pop(peer, None)
        self._end(peer)

    def close(self) -> None:
        for peer in list(self.transfers):
            self._end(peer)

    def _end(self, peer: int) -> None:
        transfer = self.transfers.pop(peer, None)
        if transfer is not None:
            transfer.reader.close()

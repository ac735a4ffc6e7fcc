"""What the target of a move knows of the source's sessions. Only the source's leader has this, in its memory.

Any session may have used a key of a portion, so all go along with each one. But each number is sent only once.
"""

from collections.abc import Iterable, Iterator, Mapping
from typing import Final

from raftkv.redis.types.codec import ChunkSize
from raftkv.replica.system.sessions import Session, SessionsPart

_NUMBER_BYTES: Final = 16


class SentSessions:
    def __init__(self) -> None:
        self._sent: dict[int, tuple[int, list[int]]] = {}
        """Id -> `settled` and `applied` of the session, as the target has them."""

    def parts(self, table: Mapping[int, Session], size: ChunkSize) -> Iterator[SessionsPart]:
        """Each session is read when its turn comes. A part counts as arrived when the next one is asked for."""
        self._sent = {session_id: sent for session_id, sent in self._sent.items() if session_id in table}
        part, sending, numbers, size_bytes = SessionsPart(0), {}, 0, 0
        for session_id in sorted(table):
            if (session := table.get(session_id)) is None:
                continue
            sent, size_bytes = self._sent.get(session_id), size_bytes + _NUMBER_BYTES
            if sent == (session.settled, session.applied):
                part.additions[session_id] = None
            else:
                more = _without(session, () if sent is None else sent[1])
                (part.whole if sent is None else part.additions)[session_id] = more
                sending[session_id] = session.settled, session.applied.copy()
                numbers += 1 + len(more.applied)
                size_bytes += more.reply_bytes + _NUMBER_BYTES * (3 + len(more.applied))
            if numbers >= size.pieces or size_bytes >= size.size_bytes:
                part.last = session_id
                yield part
                self._sent |= sending
                part, sending, numbers, size_bytes = SessionsPart(session_id + 1), {}, 0, 0
        yield part
        self._sent |= sending


def _without(session: Session, numbers: Iterable[int]) -> Session:
    applied = sorted({*session.applied}.difference(numbers))
    replies = {seq: session.replies[seq] for seq in applied if seq in session.replies}
    reply_bytes = sum(map(len, replies.values()))
    return Session(session.ttl_ms, session.expires_ms, session.settled, applied, replies, reply_bytes)

"""Exactly-once sessions: which numbered commands of a client were applied, and their replies.

A session lives for a certain time, which each of its commands renews. Its client numbers its commands. As long as it
does not know whether a command was executed, it repeats the command with the same number. For each number (*seq*)
that arrives, there are these cases:

    its reply is kept                 the same reply again; nothing is applied
    applied, but the reply is gone    REPLYGONE; nothing is applied
    settled (<= `settled`)            REPLYGONE; nothing is applied
    otherwise                         applied, now and never again, and the reply is kept

**Limits.** A session remembers its `replies_max` highest applied numbers. When there is one more, it forgets the
lowest, and everything up to that number is *settled*: a command up to there that was not applied never will be. The
replies of a session take at most `reply_bytes_max`. Above that, the replies to the lowest numbers go first. A single
reply that is larger is not kept. The numbers stay known as applied. If the replies of all sessions together take more
than `reply_bytes_total_max`, the session of the new reply gives up its own old replies, and never those of another
session.

**Why no command is applied twice.** A command is applied only if its number is neither remembered nor settled. At that
moment the number is remembered. It stays remembered until it is forgotten, and then it is settled for ever, because
`settled` only grows. After the end of the session every number is refused (NOSESSION), and no other session gets its
id. All of this is in the log's order and in snapshots. So it holds on every member, across failovers and restarts.

**Why a client gets its reply.** A number is forgotten only after `replies_max` higher ones. A client that never has
more commands than that in flight therefore always gets the reply.

**Why nobody uses the session of another client.** Nobody can guess its id. All members make the same ids from a counter
and a secret key (docs/decisions/members.md#session-ids).

Only the time of entries ends sessions, before anything else in the entry is done. So a session in the table is alive on
every member.

**Why one client cannot take all sessions.** Before the leader puts a RAFT.SESSION OPEN into the log for which there is
no room, it closes sessions that may give way (`Sessions.giving_way`), by the same command that clients use. It does so
only while no entry is on its way that could use these sessions.
"""

from bisect import bisect_left, insort
from collections.abc import Container, Iterator
from hashlib import blake2b
from heapq import heapify, heappop, heappush, heapreplace, nsmallest
from itertools import chain, islice
from typing import Final

import msgspec

from raftkv.commands.failures import NO_SESSION, REPLY_GONE, SESSIONS_FULL
from raftkv.commands.replies import Error, Reply
from raftkv.replica.system.stored_replies import NO_REPLY, is_longer, pack, unpack
from raftkv.settings import DEFAULTS

NEW: Final = sentinel("NEW")
"""Returned by `Session.find`: this number has to be applied."""

LOOKED_AT_MAX: Final = 5000
"""Only this many of the oldest sessions, and as many of the newest, may give way to new ones. To look at a million
would stop the leader for half a second."""

_HEAP_SLACK: Final = 64
SLICE_SESSIONS: Final = 500
SLICE_BYTES: Final = 512 * 1024
SESSION_KEY_BYTES: Final = 32
SURPLUS_BITS: Final = 11
"""The ids have 64 - 11 bits. Larger numbers are not exact in JavaScript."""

_encode: Final = msgspec.msgpack.Encoder().encode
_PASSED: Final = msgspec.Raw()


def no_session(session_id: int) -> Error:
    return NO_SESSION.format(session=session_id)


class SessionLimits(msgspec.Struct, frozen=True, array_like=True):
    """Limits that all members must agree on. The leader's settings become everybody's by an entry (RAFT.LIMITS)."""

    sessions_max: int = DEFAULTS.session.sessions_max
    ttl_ms: int = DEFAULTS.session.ttl_ms
    ttl_ms_max: int = DEFAULTS.session.ttl_ms_max
    replies_max: int = DEFAULTS.session.replies_max
    reply_bytes_max: int = DEFAULTS.session.reply_bytes_max
    reply_bytes_total_max: int = DEFAULTS.session.reply_bytes_total_max


class Session(msgspec.Struct, array_like=True):
    """One session.

    ttl_ms, expires_ms: it lives until the running time `expires_ms`. Each command sets that to `ttl_ms` from now.
    settled: no number up to this one will be applied any more.
    applied: the remembered numbers, ascending.
    replies: number -> its packed reply, if that is kept.
    reply_bytes: the size of all kept replies.
    """

    ttl_ms: int
    expires_ms: int
    settled: int = 0
    applied: list[int] = []
    replies: dict[int, bytes] = {}
    reply_bytes: int = 0

    def find(self, seq: int) -> Reply | object:
        """The reply to number `seq`, REPLY_GONE, or NEW."""
        packed = self.replies.get(seq)
        if packed is not None:
            return unpack(packed)
        if seq <= self.settled:
            return REPLY_GONE
        at = bisect_left(self.applied, seq)
        return REPLY_GONE if at < len(self.applied) and self.applied[at] == seq else NEW

    def keep(self, seq: int, packed: bytes | None, limits: SessionLimits) -> None:
        """Remember `seq`, which was NEW and has just been applied. `packed`: its reply, or None if the reply is too
        long to be kept. `limits.reply_bytes_max` may have become lower, and then also applies to old
        replies."""
        insort(self.applied, seq)
        if packed is not None and len(packed) <= limits.reply_bytes_max:
            self.replies[seq] = packed
            self.reply_bytes += len(packed)
        surplus = len(self.applied) - limits.replies_max
        if surplus > 0:
            forgotten = self.applied[:surplus]
            del self.applied[:surplus]
            self.settled = max(self.settled, forgotten[-1])
            for each in forgotten:
                self._drop_reply(each)
        if self.reply_bytes > limits.reply_bytes_max:
            self._drop_replies_above(limits.reply_bytes_max)

    def _drop_replies_above(self, bytes_max: int) -> None:
        for each in self.applied:
            self._drop_reply(each)
            if self.reply_bytes <= bytes_max:
                return

    def _drop_reply(self, seq: int) -> None:
        self.reply_bytes -= len(self.replies.pop(seq, b""))


class _Numbers(msgspec.Struct, array_like=True):
    """The fields of a `Session` before its replies."""

    ttl_ms: int
    expires_ms: int
    settled: int
    applied: list[int]


_decode_numbers: Final = msgspec.msgpack.Decoder(_Numbers).decode


def without_replies(sessions: list[tuple[int, Session | msgspec.Raw]]) -> list[tuple[int, _Numbers]]:
    """Take a slice of a `SessionWalk`."""
    return [(session_id, _decode_numbers(_encode(session))) for session_id, session in sessions]


class SessionsPart(msgspec.Struct, array_like=True):
    """All sessions of a group with ids from `first` to `last`, for another group.

    whole: those that it is told of for the first time.
    additions: for the others, the numbers that were applied since. None: there are none.
    """

    first: int
    last: int = 2**63 - 1
    whole: dict[int, Session] = {}
    additions: dict[int, Session | None] = {}


class SessionWalk:
    """All sessions as they were when the walk began, in slices. Sessions may change meanwhile: the walk keeps the old
    content, encoded, of those that it has not reached."""

    def __init__(self, table: dict[int, Session], walks: list[SessionWalk]) -> None:
        self._table = table
        self._walks = walks
        self._ids = list(table)
        self._at = 0
        self._kept: dict[int, msgspec.Raw] = {}
        """The old content of sessions, and `_PASSED` for those that the walk has passed."""

    def keep(self, session_id: int, session: Session) -> None:
        if session_id not in self._kept:
            self._kept[session_id] = msgspec.Raw(_encode(session))

    def slices(self) -> Iterator[list[tuple[int, Session | msgspec.Raw]]]:
        """Slices of (id, session), each of about as many bytes as can be encoded in a millisecond."""
        while self._at < len(self._ids):
            part: list[tuple[int, Session | msgspec.Raw]] = []
            size_bytes = 0
            while self._at < len(self._ids) and len(part) < SLICE_SESSIONS and size_bytes < SLICE_BYTES:
                session_id = self._ids[self._at]
                kept = self._kept.get(session_id)
                self._kept[session_id] = _PASSED
                session = self._table[session_id] if kept is None else kept
                size_bytes += session.reply_bytes if isinstance(session, Session) else len(session)
                part.append((session_id, session))
                self._at += 1
            yield part

    def close(self) -> None:
        if self in self._walks:
            self._walks.remove(self)


class Sessions:
    """All sessions, with the limits that are in force."""

    def __init__(self) -> None:
        self.limits = SessionLimits()
        self.key = b""
        """Makes the ids. Empty while there may be members that do not know it: then the ids are 1, 2, 3 ..."""

        self.opened = 0
        """How many sessions were opened."""

        self.table: dict[int, Session] = {}
        """In the order in which they were opened."""

        self.reply_bytes = 0
        """The size of the kept replies of all sessions."""

        self._walks: list[SessionWalk] = []
        self._due: list[tuple[int, int]] = []
        """A heap of (time, id). No session expires before its time in here. It is made from `table`, so it is not
        replicated."""

    def open(self, now_ms: int, ttl_ms: int | None, session_id: int = 0) -> int | Error:
        """Open a session, and return its id. `session_id`: the id that another group has given it."""
        if session_id in self.table:
            return session_id
        limits = self.limits
        ttl_ms = limits.ttl_ms if ttl_ms is None else ttl_ms
        if ttl_ms > limits.ttl_ms_max:
            return Error(f"ERR a session's TTL may be at most {limits.ttl_ms_max} ms (session.ttl_ms_max)")
        if self.room <= 0:
            return SESSIONS_FULL.format(count=limits.sessions_max)
        session_id = session_id or self._new_id()
        self.table[session_id] = Session(ttl_ms, now_ms + ttl_ms)
        heappush(self._due, (now_ms + ttl_ms, session_id))
        return session_id

    @property
    def room(self) -> int:
        """How many more sessions may be opened. It is negative if `sessions_max` has become lower."""
        return self.limits.sessions_max - len(self.table)

    def giving_way(self, count: int, now_ms: int, waiting: Container[int]) -> list[int]:
        """Return up to `count` sessions that may end to make room for new ones. First, these are sessions that have
        executed nothing yet. Then come those that nobody has used for `ttl_ms`, the time that a session usually
        lives. `waiting`: the sessions of clients that wait. They stay open."""
        idle_since_ms = now_ms - self.limits.ttl_ms
        found = []
        seen = self.table
        if len(seen) > 2 * LOOKED_AT_MAX:
            seen = dict(chain(islice(seen.items(), LOOKED_AT_MAX), islice(reversed(seen.items()), LOOKED_AT_MAX)))
        for session_id, session in seen.items():
            is_used, renewed_ms = bool(session.applied or session.settled), session.expires_ms - session.ttl_ms
            if (not is_used or renewed_ms <= idle_since_ms) and session_id not in waiting:
                found.append((is_used, renewed_ms, session_id))
        return [session_id for _, _, session_id in nsmallest(count, found)]

    def _new_id(self) -> int:
        self.opened += 1
        if not self.key:
            return self.opened
        digest = blake2b(b"%d" % self.opened, key=self.key, digest_size=8).digest()
        session_id = int.from_bytes(digest) >> SURPLUS_BITS
        return session_id if session_id and session_id not in self.table else self._new_id()

    def renew(self, session_id: int, now_ms: int) -> Session | None:
        session = self.table.get(session_id)
        if session is not None:
            self._keep_for_walks(session_id, session)
            session.expires_ms = now_ms + session.ttl_ms
        return session

    def close(self, session_id: int) -> bool:
        """Returns whether the session was open."""
        found = session_id in self.table
        if found:
            self._remove(session_id)
        if len(self._due) > 2 * len(self.table) + _HEAP_SLACK:
            self._rebuild()  # or sessions that are closed long before their time would pile up here
        return found

    def keep(self, session: Session, seq: int, reply: Reply) -> Reply:
        """Remember the reply to number `seq`, and return it."""
        limits = self.limits
        try:
            packed = None if is_longer(reply, limits.reply_bytes_max) else pack(reply)
        except TypeError:
            # An exception would stop every member, now and at each restart, when the log is repeated.
            reply = NO_REPLY
            packed = pack(reply)
        self._keep_packed(session, seq, packed)
        return reply

    def _keep_packed(self, session: Session, seq: int, packed: bytes | None) -> None:
        limits, before = self.limits, session.reply_bytes
        room = limits.reply_bytes_total_max - self.reply_bytes + before
        if room < limits.reply_bytes_max:
            limits = msgspec.structs.replace(limits, reply_bytes_max=max(0, room))
        session.keep(seq, packed, limits)
        self.reply_bytes += session.reply_bytes - before

    def merge(self, part: SessionsPart, now_ms: int, *, adopts: bool) -> None:
        """Keys arrive from another group. No number that was applied there may be applied here. So a session that has
        ended there ends here, too.

        adopts: open the sessions that are unknown here. Only a group that has never applied a number may do so.
        """
        ids, known = range(part.first, part.last + 1), part.whole | part.additions
        for session_id in [each for each in self.table if each not in known and each in ids]:
            self.close(session_id)
        for session_id, other in part.whole.items() if adopts else ():
            self.open(now_ms, other.ttl_ms, session_id)
        for session_id, more in known.items():
            if more is not None and (session := self.renew(session_id, now_ms)) is not None:
                for seq in more.applied:
                    if session.find(seq) is NEW:
                        self._keep_packed(session, seq, more.replies.get(seq))
                session.settled = max(session.settled, more.settled)

    def _remove(self, session_id: int) -> None:
        session = self.table.pop(session_id)
        self._keep_for_walks(session_id, session)
        self.reply_bytes -= session.reply_bytes

    # ---- expiry

    def has_expired(self, now_ms: int) -> bool:
        """Whether some session has expired at `now_ms`. Changes nothing but the heap."""
        due = self._due
        while due and due[0][0] <= now_ms:
            time_ms, session_id = due[0]
            session = self.table.get(session_id)
            if session is None:
                heappop(due)
            elif session.expires_ms > time_ms:
                heapreplace(due, (session.expires_ms, session_id))
            else:
                return True
        return False

    def expire(self, now_ms: int) -> None:
        """Remove all expired sessions: at most `sessions_max`, at about a microsecond each."""
        while self.has_expired(now_ms):
            self._remove(heappop(self._due)[1])

    # ---- the whole

    def walk(self) -> SessionWalk:
        """All sessions as they are now, for a snapshot. The caller closes the walk."""
        walk = SessionWalk(self.table, self._walks)
        self._walks.append(walk)
        return walk

    def _keep_for_walks(self, session_id: int, session: Session) -> None:
        """The session is about to change, or to be removed. Keep its present content for the walks in progress."""
        for walk in self._walks:
            walk.keep(session_id, session)

    def restore(self, limits: SessionLimits, key: bytes, opened: int, table: dict[int, Session]) -> None:
        self.limits, self.key, self.opened, self.table = limits, key, opened, table
        self.reply_bytes = sum(session.reply_bytes for session in table.values())
        self._rebuild()

    def _rebuild(self) -> None:
        self._due = [(session.expires_ms, session_id) for session_id, session in self.table.items()]
        heapify(self._due)

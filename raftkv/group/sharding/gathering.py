"""Commands about all keys: FLUSHALL, and in a spread database KEYS, SCAN, DBSIZE, RANDOMKEY, FLUSHDB and SCRIPT EXISTS.

The client's member asks each group that has keys, and joins the replies. The groups do not answer at one moment, and
slots may move in between. So each request names the *share* of its group: the slots that the member believes it to
have. A group with other slots sends the request back. The member is done when it has a reply for each share of its
newest placement. These shares have each slot once, so no key is missed or counted twice::

    member asks        group 1: slots 0-99          group 2: slots 100-16383
                       gives up 50-99, sends back   answers
    member asks again  group 1: slots 0-49          group 2: slots 50-16383
                       answers                      sends back until it has taken them, then answers
"""

from __future__ import annotations

from functools import partial
from random import Random
from typing import Any
from zlib import crc32

from raftkv.commands.failures import NO_LEADER, OUTDATED, PARTLY_EXECUTED
from raftkv.commands.keys import ALL_KEYS_COMMANDS
from raftkv.commands.replies import Encoded, Reply
from raftkv.group.deferral import give_replies
from raftkv.group.part import ReplicaContext
from raftkv.group.request import Request, innermost, part_of
from raftkv.group.sharding.responders import Routes, Step
from raftkv.redis.used_keys import unwrapped
from raftkv.settings import OWN_CLIENT_NAME
from raftkv.wire.resp_encode import NULLS, encode
from raftkv.wire.resp_values import is_unknown, value_of


class Gathering:
    """One such command. `request` has no other."""

    def __init__(self, routing: Routes, group: ReplicaContext, request: Request) -> None:
        self._routing = routing
        self._random = group.random
        self._request = request
        self._name = unwrapped(request.commands[0])[0].lower()
        self._is_flush = self._name in (b"flushall", b"flushdb")
        knows_slots = getattr(innermost(request.responder), "name", b"") != OWN_CLIENT_NAME
        is_cluster = knows_slots and not group.settings.forwards and not request.databases.get(0)
        self._only_here = is_cluster and self._name in ALL_KEYS_COMMANDS
        """With `client.routing = "redirect"`, database 0 is a Redis Cluster. Its clients ask each group themselves."""

        self._awaited = 0
        self._replies: dict[tuple[int, bytes], bytes] = {}
        """(group, its share) -> its encoded reply."""

    def go_on(self) -> None:
        """Ask for the shares that are missing, or answer the client."""
        routing, request, placement = self._routing, self._request, self._routing.placement
        groups = [routing.number] if self._only_here else placement.owners_for(request)
        shares = [(group, placement.share_of(group, request)) for group in groups]
        missing = [each for each in shares if each not in self._replies]
        errors = [reply for reply in self._replies.values() if reply.startswith(b"-")]
        down = [NO_LEADER.in_group(group) for group, _ in missing if routing.is_down(group)]
        if down and not self._replies:
            request.responder.on_not_done(down[0])
        elif errors or down:
            request.responder.on_encoded([self._failure([*errors, *(encode(each, resp3=False) for each in down)])])
        elif not missing:
            reply = _joined(self._name, [self._replies[each] for each in shares], self._random)
            give_replies(request.responder, [reply])
        else:
            self._awaited = len(missing)
            for group, share in missing:
                step = Step(request.responder, 1, partial(self._on_reply, group, share), group, share)
                routing.route_share(part_of(request, 0, 1, step))

    def _on_reply(self, group: int, share: bytes, replies: list[Reply]) -> None:
        if replies[0] is not OUTDATED:
            self._replies[group, share] = encode(replies[0], self._request.responder.resp3)
        self._awaited -= 1
        if not self._awaited:
            self.go_on()

    def _failure(self, errors: list[bytes]) -> bytes:
        if self._is_flush and not all(reply.startswith(b"-") for reply in self._replies.values()):
            cause = errors[0][1:-2].decode(errors="replace")
            return encode(PARTLY_EXECUTED.format(name=self._name.upper().decode(), cause=cause), resp3=False)
        return next((error for error in errors if is_unknown(Encoded(error))), errors[0])


def _joined(name: bytes, replies: list[bytes], chance: Random) -> Reply:
    """Return the reply for the client. `replies`: those of the groups, encoded."""
    match name:
        case b"dbsize":
            return sum(int(reply[1:]) for reply in replies)
        case b"keys":
            counts, _, keys = zip(*(reply.partition(b"\r\n") for reply in replies), strict=True)
            return Encoded(b"".join([b"*%d\r\n" % sum(int(count[1:]) for count in counts), *keys]))
        case b"randomkey":
            return Encoded(chance.choice([reply for reply in replies if reply not in NULLS] or replies))
        case b"scan":
            return _joined_pages([(int(cursor), keys) for cursor, keys in map(_decoded, replies)])
        case b"script" if replies[0].startswith(b"*"):  # EVALSHA may go to any of the groups
            return [min(found) for found in zip(*map(_decoded, replies), strict=True)]
    return Encoded(replies[0])


def _joined_pages(pages: list[tuple[int, list[bytes]]]) -> Reply:
    """A cursor is a hash of keys, and means the same in all groups (`redis/engine/key_index.py`). The lowest next one
    counts. The keys from there on come with a later page, whichever group has them by then."""
    cursor = min((each for each, _ in pages if each), default=0)
    return [b"%d" % cursor, [key for _, keys in pages for key in keys if not cursor or crc32(key) < cursor]]


def _decoded(reply: bytes) -> Any:
    return value_of(Encoded(reply))

"""Responders for the commands of one client that take several requests.

`InParts`       Its commands need several groups. A part is sent when the one before is answered, and not at all if
                that one was not executed for certain. So nobody sees a later command without the earlier ones.
`ToAllGroups`   The commands for scripts and sessions.

`gathering.py` has the commands about all keys, and `coordinator.py` those that are atomic across groups.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from itertools import chain
from typing import Protocol

from raftkv.commands.failures import EARLIER_FAILED, LEADERSHIP_LOST, Failure
from raftkv.commands.numbers import parse_integer
from raftkv.commands.replies import Encoded, Reply
from raftkv.group.deferral import give_replies
from raftkv.group.request import Request, Responder, innermost, part_of
from raftkv.group.sharding.placement import Placement
from raftkv.group.system.groups import Change, OpenSession, groups_command
from raftkv.redis.used_keys import unwrapped
from raftkv.wire.resp_encode import encode
from raftkv.wire.resp_values import is_unknown, unavailability_in


class Routes(Protocol):
    """See `Routing`."""

    number: int
    placement: Placement
    fences: dict[int, int]

    def ask(self, group: int, change: Change, then: Callable[[Reply], None]) -> None: ...

    def try_again(self, request: Request) -> None: ...

    def is_down(self, number: int) -> bool: ...

    def groups_that_are_up(self) -> list[int]: ...

    def route_soon(self, request: Request) -> None: ...

    def route_later_part(self, request: Request) -> None: ...

    def route_share(self, request: Request) -> None: ...


class Step:
    """The responder of one of several requests for `client`. `then` gets the replies, or the error for each command.

    group: the request goes to this group, whatever its commands are.
    share: the slots that this group must have (`gathering.py`).
    placement: that by which the request has this group's keys (`coordinator.py`).
    stands_for: the client's own request, if users' rights cannot be checked by this one.
    """

    remote = False
    placement: Placement | None = None
    stands_for: Request | None = None

    def __init__(
        self, client: Responder, count: int, then: Callable[[list[Reply]], None], group: int = 0, share: bytes = b""
    ) -> None:
        self.resp3, self.readonly = client.resp3, client.readonly
        self.account = getattr(innermost(client), "account", None)
        """See `Accounts` in `frontend/`."""

        self.name = getattr(innermost(client), "name", b"")
        self.group, self.share = group, share
        self._count = count
        self._then = then

    def on_replies(self, replies: list[Reply], start: int, stop: int) -> None:
        self._then(replies[start:stop])

    def on_encoded(self, replies: Sequence[bytes]) -> None:
        self._then([Encoded(reply) for reply in replies])

    def on_redirect(self, leader_id: int) -> None:
        self.on_not_done(LEADERSHIP_LOST)

    def on_not_done(self, error: Failure) -> None:
        self._then([error] * self._count)

    def on_unknown(self, error: Failure) -> None:
        self._then([error] * self._count)


class InParts:
    """`stops`: the position behind each part."""

    def __init__(self, routing: Routes, request: Request, stops: list[int]) -> None:
        self._routing = routing
        self._request = request
        self._stops = iter(stops)
        self._replies: list[Reply] = []

    def go_on(self, replies: list[Reply]) -> None:
        """The error of an executed command ends nothing, as in Redis."""
        self._replies += replies
        request, start, stop = self._request, len(self._replies), next(self._stops, None)
        if stop is None or (replies and unavailability_in(replies[-1])):
            give_replies(request.responder, self._replies + [EARLIER_FAILED] * (len(request.commands) - start))
        else:
            step = Step(request.responder, stop - start, self.go_on)
            part = part_of(request, start, stop, step)
            part.size_bytes = max(part.size_bytes, sum(map(len, chain(*part.commands))))  # it may have the long value
            self._routing.route_later_part(part)


class ToAllGroups:
    """A command goes to a group of its client's database first. Unless this one refuses it, it goes to all others.

    A group that is down is left without a script or a session, and answers NOSCRIPT or NOSESSION later. Clients know
    these errors.

    If it is unknown whether a group has opened a session, no client gets this session. The group might open it much
    later, without the numbers that a database has brought meanwhile. So another one is opened, without this group.

    left_out: these groups.
    """

    def __init__(self, routing: Routes, request: Request, left_out: Sequence[int] = ()) -> None:
        self._left_out = [*left_out]
        self._is_in_doubt = False
        self._routing = routing
        self._request = request
        self._argv = unwrapped(request.commands[0])
        self._words = [word.lower() for word in self._argv[:2]]
        self._asked: set[int] = set()
        self._replies: list[bytes] = []

    def begin(self) -> None:
        routing, request = self._routing, self._request
        self._ask(min(routing.placement.owners_for(request), key=routing.is_down), request)

    def _ask(self, group: int, request: Request) -> None:
        self._asked.add(group)
        step = Step(self._request.responder, 1, partial(self._on_reply, group), group)
        part = part_of(request, 0, 1, step)
        part.system = True  # see `Placement.is_for`
        self._routing.route_soon(part)

    def _on_reply(self, group: int, replies: list[Reply]) -> None:
        """The groups are looked up again and again: a database may move to a new one that was not asked."""
        routing, request = self._routing, self._request
        self._replies.append(encode(replies[0], request.responder.resp3))
        if self._replies[0].startswith(b"-"):
            return give_replies(request.responder, replies)
        is_opening = self._words == [b"raft.session", b"open"]
        if is_opening and is_unknown(replies[0]):
            self._left_out.append(group)
            self._is_in_doubt = True
        if len(self._replies) < len(self._asked):
            return None
        if self._is_in_doubt:
            return ToAllGroups(routing, request, self._left_out).begin()
        groups = routing.groups_that_are_up()
        others = [other for other in groups if other not in self._asked and other not in self._left_out]
        if not others:
            return request.responder.on_encoded(self._replies[:1])
        if is_opening:
            ttl_ms = parse_integer(self._argv[3]) if len(self._argv) > 3 else None
            command = groups_command(OpenSession(int(self._replies[0][1:]), ttl_ms))
            request = Request(request.kind, [command], {}, len(command[1]), request.responder, 0, system=True)
        for other in others:
            self._ask(other, request)
        return None

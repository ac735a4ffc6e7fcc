"""Commands that every group executes: those for the script cache and for sessions.

A group that is down is left without the script or the session, and answers NOSCRIPT or NOSESSION later. Clients know
these errors.
"""

from collections.abc import Sequence

from msgspec.structs import replace

from raftkv.commands.numbers import parse_integer
from raftkv.machine.envelope import decode_envelope, unwrap
from raftkv.replica.deferral import give_replies
from raftkv.replica.request import INTERNAL, Request
from raftkv.replica.system.commands import opens_session
from raftkv.sharding.entries import OpenSession, groups_command
from raftkv.sharding.scatter import Plan, Routes, Step, step_of, system_request
from raftkv.wire.resp_values import error_in, is_unknown, value_of


def to_all_groups(routes: Routes, request: Request, left_out: Sequence[int] = ()) -> Plan[None]:
    """The command goes to a group of its client's database first. Unless this one refuses it, it goes to all others.

    If it is unknown whether a group has opened a session, no client gets this session. The group might open it much
    later, without the numbers that a database has brought meanwhile. So another one is opened, with it `left_out`.
    """
    request.system = True  # see `Placement.is_for`
    first = min(routes.placement.owners_for(request), key=routes.is_down)
    [reply] = (yield {first: step_of(request, Step(group=first))})[first]
    if error_in(reply) is not None:
        return give_replies(request.responder, [reply])
    argv = unwrap(request.commands[0])
    is_opening = opens_session(argv)
    copy = _opening(argv, value_of(reply)) if is_opening else replace(request, senders=INTERNAL)
    asked = {first, *left_out}
    # A database may move to a new group meanwhile, so the groups are looked up for each round.
    while others := [group for group in routes.groups_that_are_up() if group not in asked]:
        asked.update(others)
        replies = yield {group: step_of(copy, Step(group=group)) for group in others}
        in_doubt = [group for group in others if is_unknown(replies[group][0])]
        if is_opening and in_doubt:
            return (yield from to_all_groups(routes, request, [*left_out, *in_doubt]))
    return give_replies(request.responder, [reply])


def _opening(argv: list[bytes], session_id: int) -> Request:
    ttl_ms = parse_integer(argv[3]) if len(argv) > 3 else None
    return system_request(groups_command(OpenSession(session_id, ttl_ms)))


class SessionRenewals:
    """RAFT.ONCE renews its session only in one group. So this member renews it in all, after a third of its TTL."""

    def __init__(self, routes: Routes) -> None:
        self._routes = routes
        self._renewed_ms: dict[int, int] = {}

    def on_request(self, request: Request) -> None:
        for argv in request.commands:
            if (session := decode_envelope(argv).session) is not None:
                self._renew(parse_integer(session.session_id) or 0)

    def _renew(self, session_id: int) -> None:
        routes = self._routes
        sessions, now_ms = (
            routes.replica_context.state.system_machine.sessions.table,
            routes.replica_context.node.now_ms,
        )
        if (session := sessions.get(session_id)) is None:
            return
        renewed_ms = self._renewed_ms.get(session_id)
        if renewed_ms is not None and now_ms - renewed_ms <= session.ttl_ms // 3:
            return
        if len(self._renewed_ms) > 2 * len(sessions):
            self._renewed_ms = {each: ms for each, ms in self._renewed_ms.items() if each in sessions}
        self._renewed_ms[session_id] = now_ms
        keepalive = system_request([b"RAFT.SESSION", b"KEEPALIVE", b"%d" % session_id])
        for number in routes.groups_that_are_up():
            routes.start(step_of(keepalive, Step(group=number)))

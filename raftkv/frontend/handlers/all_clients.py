"""CLIENT LIST, KILL, PAUSE, UNPAUSE and UNBLOCK, which cover the clients of all members (`other_members.py`).

Each command has a handler for the member that receives it, and a part that every member executes. A command that names
only clients of the receiving member involves no other.
"""

from collections.abc import Callable
from functools import partial
from typing import Final

from raftkv.commands.refusals import SYNTAX, Refused, wrong_words
from raftkv.commands.replies import NULL_ARRAY, OK, Error, Reply, Verbatim
from raftkv.frontend.client_filters import FILTERS, Selection, select
from raftkv.frontend.descriptions import line
from raftkv.frontend.frontend import MUST_NOT_WAIT, ClientState, Frontend
from raftkv.frontend.no_reply import NO_REPLY, NoReply
from raftkv.frontend.other_members import OtherMembers
from raftkv.frontend.parts.blocking.clients import Unblocker
from raftkv.frontend.procedures import Await
from raftkv.frontend.specs import LocalSpecs, timeout_ms_in
from raftkv.redis.extensions.procedure_host import PAUSE
from raftkv.redis.extensions.views.interface import Steps
from raftkv.redis.handlers.arguments import integer
from raftkv.wording import counted

command: Final = LocalSpecs("connection", acl="connection")

LINES_AT_ONCE: Final = 1000
"""CLIENT LIST describes this many clients in one tick, which takes 10 to 20 ms."""

NO_SUCH_CLIENT: Final = Error("ERR No such client")

_UNBLOCK_REASONS: Final = {b"timeout": None, b"error": Error("UNBLOCKED client unblocked via CLIENT UNBLOCK")}


def execute_for_peer(frontend: Frontend, argv: list[bytes]) -> Steps[Reply]:
    """Execute this member's part of a command that another member has received. Raises Refused."""
    match [word.lower() for word in argv[1:]]:
        case [b"list", *_]:
            return b"".join((yield from _described(_to_list(frontend, argv, None).clients)))
        case [b"kill", _, *_]:
            return _kill(_to_kill(frontend, argv, None).clients, None)
        case [b"pause", _, *_]:
            _pausing(frontend, argv)()
            return (yield from _end_of_writes(frontend)) or OK
        case [b"unpause"]:
            frontend.pause.end()
        case [b"unblock", _, *_]:
            reply: Reply = yield Await(partial(_unblock_for_peer, *_to_unblock(frontend, argv)))
            return reply
        case _:
            return SYNTAX
    return OK


# ---- CLIENT LIST


@command("client|list", -2, "admin noscript loading stale")
def list_(client: ClientState, argv: list[bytes]) -> Reply | NoReply:
    """Unreachable members are left out, so that the list is available while a member is down. But a member that is cut
    off would leave out nearly all working clients, so it lists only on request, with LADDR."""
    frontend = client.frontend
    chosen = _to_list(frontend, argv, client)
    others = OtherMembers(client, argv, are_needed=not chosen.is_all_here)

    def merged(lines: list[bytes]) -> Reply:
        status = frontend.replica.status()
        is_cut_off = others.silent and len(status.membership.all_voters.difference(others.silent)) < status.quorum
        if is_cut_off and b"laddr" not in chosen.options:
            return Error(
                "ERR this member cannot reach a quorum, so it does not know all clients. Ask another member, or list"
                f" the clients of this one with CLIENT LIST LADDR {client.local_address or frontend.client_address}"
            )
        text = b"".join([*lines, *others.answers])
        return Verbatim(_in_order(text, chosen.ids) if chosen.ids and _has_only_ids(argv) else text)

    def steps() -> Steps[Reply]:
        lines = yield from _described(chosen.clients)
        yield from others.wait()
        return merged(lines)

    if client.may_wait and (others.awaited or len(chosen.clients) > LINES_AT_ONCE):
        return others.answer_with(steps())
    return merged([*map(line, chosen.clients)])


def _has_only_ids(argv: list[bytes]) -> bool:
    """Whether this is Redis's form of CLIENT LIST ID, which takes any number, and keeps the order."""
    return len(argv) > 3 and argv[2].lower() == b"id" and FILTERS.isdisjoint(map(bytes.lower, argv[3:]))


def _to_list(frontend: Frontend, argv: list[bytes], asker: ClientState | None) -> Selection:
    if not _has_only_ids(argv):
        return select(frontend, argv[2:], asker, skips_me=False)
    ids = [integer(text, Error("ERR Invalid client ID")) for text in argv[3:]]
    clients = [frontend.clients[number] for number in ids if number in frontend.clients]
    return Selection(clients, {b"id"}, ids, is_all_here=len(clients) == len(ids))


def _described(clients: list[ClientState]) -> Steps[list[bytes]]:
    lines: list[bytes] = []
    for start in range(0, len(clients), LINES_AT_ONCE):
        if start:
            yield PAUSE
        lines += [line(each) for each in clients[start : start + LINES_AT_ONCE] if not each.closed]
    return lines


def _in_order(text: bytes, ids: list[int]) -> bytes:
    lines = {each.split(b" ", 1)[0]: each for each in text.splitlines(keepends=True)}
    return b"".join(lines.get(b"id=%d" % number, b"") for number in ids)


# ---- CLIENT KILL


@command("client|kill", -3, "admin noscript loading stale")
def kill(client: ClientState, argv: list[bytes]) -> Reply | NoReply:
    chosen = _to_kill(client.frontend, argv, client)
    others = OtherMembers(client, argv, are_needed=not chosen.is_all_here)
    killed_here = _kill(chosen.clients, client)

    def merge() -> Reply:
        if client in chosen.clients:
            client.close_when_sent = True  # it still gets the answer to its own command
        count: int = killed_here + sum(others.answers)
        if not chosen.is_complete_with(count) and (error := others.failure(f"killed {counted(count, 'client')}")):
            return error
        if _is_old_kill(argv):
            return OK if count else NO_SUCH_CLIENT
        return count

    return others.answer(merge)


def _is_old_kill(argv: list[bytes]) -> bool:
    """The old form names the address of one client."""
    return len(argv) == 3


def _to_kill(frontend: Frontend, argv: list[bytes], asker: ClientState | None) -> Selection:
    is_old = _is_old_kill(argv)
    return select(frontend, [b"addr", argv[2]] if is_old else argv[2:], asker, skips_me=not is_old)


def _kill(victims: list[ClientState], asker: ClientState | None) -> int:
    for victim in victims:
        if victim is not asker:
            victim.close("killed by another client")
    return len(victims)


# ---- CLIENT PAUSE


@command("client|pause", -3, "admin noscript loading stale")
def pause(client: ClientState, argv: list[bytes]) -> Reply | NoReply:
    """OK means that the earlier writes of all members have ended, so that the data can be copied."""
    frontend = client.frontend
    begin = _pausing(frontend, argv)
    has_writes = bool(frontend.unsettled_pops) or any(each is not client for each in frontend.pause.find_writers())
    if has_writes and not client.may_wait:
        return MUST_NOT_WAIT
    others = OtherMembers(client, argv)
    begin()

    def steps() -> Steps[Reply]:
        error = yield from _end_of_writes(frontend)
        yield from others.wait()
        return next(iter(others.errors), None) or _failure(others, "paused") or error or OK

    return others.answer_with(steps()) if has_writes or others.awaited else _failure(others, "paused") or OK


@command("client|unpause", 2, "admin noscript loading stale")
def unpause(client: ClientState, argv: list[bytes]) -> Reply | NoReply:
    others = OtherMembers(client, argv)
    client.frontend.pause.end()
    return others.answer(lambda: _failure(others, "unpaused") or OK)


def _pausing(frontend: Frontend, argv: list[bytes]) -> Callable[[], None]:
    """Return the function that begins the pause. Raises Refused."""
    mode = argv[3].lower() if len(argv) > 3 else b"all"
    if len(argv) > 4:
        raise Refused(wrong_words("CLIENT", argv[1]))
    if mode not in (b"write", b"all"):
        raise Refused(Error("ERR CLIENT PAUSE mode must be WRITE or ALL"))
    return partial(frontend.pause.begin, frontend.now_ms() + timeout_ms_in(argv[2]), stops_reads=mode == b"all")


def _end_of_writes(frontend: Frontend) -> Steps[Error | None]:
    """Wait for the writes that this member has in flight. Return an error if one of them may still be executed."""
    due_ms = frontend.now_ms() + frontend.settings.raft.request_timeout_ms
    unknown_before, writers = frontend.stats.commands_unknown, list(frontend.pause.writers)
    while (writers := list(filter(frontend.pause.is_writing, writers))) or frontend.unsettled_pops:
        if frontend.now_ms() >= due_ms:
            return _writes_not_ended(frontend)
        yield PAUSE
    return _writes_not_ended(frontend) if frontend.stats.commands_unknown > unknown_before else None


def _writes_not_ended(frontend: Frontend) -> Error:
    return Error(
        f"ERR the pause has begun, but earlier writes at member {frontend.settings.node.id} have not ended, and may"
        " still change the data. Repeat the command"
    )


def _failure(others: OtherMembers, verb: str) -> Error | None:
    return others.failure(f"{verb} {counted(1 + len(others.answers), 'member')}")


# ---- CLIENT UNBLOCK


@command("client|unblock", -3, "admin noscript loading stale")
def unblock(client: ClientState, argv: list[bytes]) -> Reply | NoReply:
    """End the waiting of another client: BLPOP and its relatives, or WAIT."""
    target, error = _to_unblock(client.frontend, argv)
    if target is not None:
        return _unblock(target, error, client)
    others = OtherMembers(client, argv)

    def merge() -> Reply:
        found: list[int] = [count for count in others.answers if count is not None]
        return max(found) if found else others.failure("found no such client") or 0

    return others.answer(merge)


def _to_unblock(frontend: Frontend, argv: list[bytes]) -> tuple[ClientState | None, Error | None]:
    """Return the client, if it is here, and the error that it is to get. Raises Refused."""
    if len(argv) > 4:
        raise Refused(wrong_words("CLIENT", argv[1]))
    reason = argv[3].lower() if len(argv) == 4 else b"timeout"
    if reason not in _UNBLOCK_REASONS:
        raise Refused(Error("ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR"))
    return frontend.clients.get(integer(argv[2])), _UNBLOCK_REASONS[reason]


def _unblock(target: ClientState, error: Error | None, asker: Unblocker) -> Reply | NoReply:
    if target.waiting is not None:
        return target.frontend.waiting.unblock(target.waiting, error or NULL_ARRAY, asker)
    return target.frontend.polling.unblock(target, error)


def _unblock_for_peer(target: ClientState | None, error: Error | None, on_reply: Callable[[Reply], None]) -> None:
    """The reply is null if the client is not here."""
    reply = None if target is None else _unblock(target, error, _RemoteUnblocker(on_reply))
    if not isinstance(reply, NoReply):
        on_reply(reply)


class _RemoteUnblocker:
    """An `Unblocker` at another member."""

    may_wait = True
    resp3 = False

    def __init__(self, on_reply: Callable[[Reply], None]) -> None:
        self._on_reply = on_reply

    def answer_later(self) -> NoReply:
        return NO_REPLY

    def answer(self, reply: Reply, resp3: bool) -> None:  # noqa: ARG002
        self._on_reply(reply)

"""CLIENT: the connections of this member, their names, and how they are answered. CLIENT KILL is in `kill.py`, and the
subcommands for client-side caching are in `tracking.py`.

`frontend/descriptions.py` has the line of CLIENT LIST and CLIENT INFO.
"""

from __future__ import annotations

from typing import Final

from raftkv.commands.refusals import SYNTAX, wrong_words
from raftkv.commands.replies import NULL_ARRAY, OK, Error, Reply, Verbatim, printable
from raftkv.frontend.descriptions import line
from raftkv.frontend.frontend import ALL_REPLIES, ClientState
from raftkv.frontend.handlers import kill, tracking
from raftkv.frontend.handlers.login import NAME_REFUSED, is_printable_name
from raftkv.frontend.no_reply import NO_REPLY, NoReply
from raftkv.frontend.specs import LocalSpecs, timeout_ms_in
from raftkv.redis.handlers.arguments import integer

command: Final = LocalSpecs("connection", acl="connection")

LINES_AT_ONCE: Final = 1000
"""CLIENT LIST describes this many clients in one tick, which takes 10 to 20 ms."""

_UNBLOCK_REASONS: Final = {b"timeout": None, b"error": Error("UNBLOCKED client unblocked via CLIENT UNBLOCK")}


@command("client|id", 2, "noscript loading stale", is_quick=True)
def client_id(client: ClientState, argv: list[bytes]) -> Reply:  # noqa: ARG001
    return client.id


@command("client|info", 2, "noscript loading stale")
def info(client: ClientState, argv: list[bytes]) -> Reply:  # noqa: ARG001
    return Verbatim(line(client))


@command("client|list", -2, "admin noscript loading stale")
def list_(client: ClientState, argv: list[bytes]) -> Reply | NoReply:
    clients = client.frontend.clients
    if len(argv) > 3 and argv[2].lower() == b"id" and kill.FILTERS.isdisjoint(map(bytes.lower, argv[3:])):
        ids = [integer(text, Error("ERR Invalid client ID")) for text in argv[3:]]
        chosen = [clients[number] for number in ids if number in clients]
    else:
        chosen = kill.matching(client, argv[2:], skips_me=False)
    parts: list[bytes] = []

    def poll() -> Reply | NoReply:
        count = LINES_AT_ONCE if client.may_wait else len(chosen)
        parts.append(b"".join([line(each) for each in chosen[:count] if not each.closed]))
        del chosen[:count]
        return NO_REPLY if chosen else Verbatim(b"".join(parts))

    return client.answer_when(poll)


@command("client|getname", 2, "noscript loading stale", is_quick=True)
def get_name(client: ClientState, argv: list[bytes]) -> Reply:  # noqa: ARG001
    return client.name or None


@command("client|setname", 3, "noscript loading stale")
def set_name(client: ClientState, argv: list[bytes]) -> Reply:
    if not is_printable_name(argv[2]):
        return NAME_REFUSED
    client.name = argv[2]
    return OK


@command("client|setinfo", 4, "noscript loading stale")
def set_info(client: ClientState, argv: list[bytes]) -> Reply:
    attribute = argv[2].lower()
    if attribute not in (b"lib-name", b"lib-ver"):
        return Error(f"ERR Unrecognized option '{printable(argv[2])}'")
    if not is_printable_name(argv[3]):
        return Error(f"ERR {printable(argv[2])} cannot contain spaces, newlines or special characters.")
    name, version = client.library
    client.library = (argv[3], version) if attribute == b"lib-name" else (name, argv[3])
    return OK


@command("client|capa", -3, "noscript loading stale")
def capabilities(client: ClientState, argv: list[bytes]) -> Reply:
    """Only noted for CLIENT LIST: `client.routing` decides whether a member redirects."""
    if b"redirect" in map(bytes.lower, argv[2:]):
        client.capabilities = b"r"
    return OK


@command("client|reply", 3, "noscript loading stale", is_quick=True)
def reply(client: ClientState, argv: list[bytes]) -> Reply | NoReply:
    """Switch replies off and on. After SKIP, only the next reply is hidden."""
    mode = argv[2].lower()
    if mode == b"on":
        client.hidden_replies = 0
        return OK
    if mode == b"off":
        client.hidden_replies = ALL_REPLIES
    elif mode == b"skip":
        client.hidden_replies = client.hidden_replies or 1
    else:
        return SYNTAX
    return NO_REPLY


@command("client|no-evict", 3, "admin noscript loading stale")
def no_evict(client: ClientState, argv: list[bytes]) -> Reply:
    """Choose whether this client is spared when all clients together take too much memory."""
    if argv[2].lower() not in (b"on", b"off"):
        return SYNTAX
    spared = client.frontend.limits.spared
    (spared.add if argv[2].lower() == b"on" else spared.discard)(client)
    return OK


@command("client|no-touch", 3, "noscript loading stale")
def no_touch(client: ClientState, argv: list[bytes]) -> Reply:  # noqa: ARG001
    """Accepted without effect. Where the use of keys is noted (`maxmemory-policy`), all clients count."""
    return OK if argv[2].lower() in (b"on", b"off") else SYNTAX


@command("client|pause", -3, "admin noscript loading stale")
def pause(client: ClientState, argv: list[bytes]) -> Reply:
    mode = argv[3].lower() if len(argv) > 3 else b"all"
    if len(argv) > 4:
        return wrong_words("CLIENT", argv[1])
    if mode not in (b"write", b"all"):
        return Error("ERR CLIENT PAUSE mode must be WRITE or ALL")
    client.frontend.pause.begin(client.frontend.now_ms() + timeout_ms_in(argv[2]), stops_reads=mode == b"all")
    return OK


@command("client|unpause", 2, "admin noscript loading stale")
def unpause(client: ClientState, argv: list[bytes]) -> Reply:  # noqa: ARG001
    client.frontend.pause.end()
    return OK


@command("client|unblock", -3, "admin noscript loading stale")
def unblock(client: ClientState, argv: list[bytes]) -> Reply | NoReply:
    """End the waiting of another client: BLPOP and its relatives, or WAIT."""
    if len(argv) > 4:
        return wrong_words("CLIENT", argv[1])
    reason = argv[3].lower() if len(argv) == 4 else b"timeout"
    if reason not in _UNBLOCK_REASONS:
        return Error("ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR")
    target = client.frontend.clients.get(integer(argv[2]))
    if target is None:
        return 0
    if target.waiting is not None:
        return client.frontend.waiting.unblock(target.waiting, _UNBLOCK_REASONS[reason] or NULL_ARRAY, client)
    return client.frontend.polling.unblock(target, _UNBLOCK_REASONS[reason])


command.container("client", kill.command, tracking.command, help_acl="connection")

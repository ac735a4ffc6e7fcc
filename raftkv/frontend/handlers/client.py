"""CLIENT: the name of a connection, and how it is answered. The subcommands about other connections are in
`all_clients.py`, and those for client-side caching in `tracking.py`.

`frontend/descriptions.py` has the line of CLIENT LIST and CLIENT INFO.
"""

from typing import Final

from raftkv.commands.refusals import SYNTAX
from raftkv.commands.replies import OK, Error, Reply, Verbatim, printable
from raftkv.frontend.descriptions import line
from raftkv.frontend.frontend import ALL_REPLIES, ClientState
from raftkv.frontend.handlers import all_clients, tracking
from raftkv.frontend.handlers.login import NAME_REFUSED, is_printable_name
from raftkv.frontend.no_reply import NO_REPLY, NoReply
from raftkv.frontend.specs import LocalSpecs

command: Final = LocalSpecs("connection", acl="connection")


@command("client|id", 2, "noscript loading stale", is_quick=True)
def client_id(client: ClientState, argv: list[bytes]) -> Reply:  # noqa: ARG001
    return client.id


@command("client|info", 2, "noscript loading stale")
def info(client: ClientState, argv: list[bytes]) -> Reply:  # noqa: ARG001
    return Verbatim(line(client))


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
    """Note the client's capabilities, only for CLIENT LIST: `client.routing` decides whether a member redirects."""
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


command.container("client", all_clients.command, tracking.command, help_acl="connection")

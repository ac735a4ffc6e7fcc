"""AUTH, HELLO and RESET: who the client is, and which protocol it speaks.

As in Redis, HELLO changes nothing unless all its options are right. Of a repeated option, the last one counts.
"""

from collections.abc import Callable
from typing import Final

from raftkv.acl.rights import Denial
from raftkv.acl.rules import DEFAULT_USER
from raftkv.commands.numbers import parse_integer
from raftkv.commands.refusals import SYNTAX, Refused
from raftkv.commands.replies import OK, Error, Reply, Simple, printable
from raftkv.frontend.access import note_refusal
from raftkv.frontend.cluster_view import mode, redis_version, reports_master
from raftkv.frontend.frontend import MUST_NOT_WAIT, ClientState
from raftkv.frontend.handlers.info import modules
from raftkv.frontend.no_reply import NO_REPLY, NoReply
from raftkv.frontend.specs import LocalSpecs

command: Final = LocalSpecs("connection", acl="connection")


WRONG_PASSWORD: Final = Error("WRONGPASS invalid username-password pair or user is disabled.")
NO_PASSWORD_SET: Final = Error(
    "ERR AUTH <password> called without any password configured for the default user."
    " Are you sure your configuration is correct?"
)
NAME_REFUSED: Final = Error("ERR Client names cannot contain spaces, newlines or special characters.")
HELLO_NEEDS_AUTH: Final = Error(
    "NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO AUTH <user> <pass>"
    " option can be used to authenticate the client and select the RESP protocol version at the same time"
)


FAILED_LOGIN_MS: Final = 500
"""How much later a wrong password is answered, so that guessing takes time. Other clients do not wait for it."""


def log_in(client: ClientState, user: bytes, password: bytes) -> bool | None:
    """Check a user and a password, and log the client in if both are right. None: a slow check is in progress, ask
    again in a moment."""
    accounts = client.frontend.users
    is_right = accounts.fits(user, password, client)
    account = accounts.get(user)
    if is_right and account is not None:
        client.log_in(account)
        if client.frontend.audit is not None:
            client.frontend.audit.count("login", printable(user), client.address)
    return is_right


def _answer_login(client: ClientState, user: bytes | None, attempt: Callable[[], Reply | NoReply]) -> Reply | NoReply:
    """Answer as soon as `attempt` returns a reply. A refusal is answered later. Until then, this member may learn of a
    new user or password that another member has confirmed already. `user`: None if the client does not log in."""
    if user is not None and not client.may_wait:
        return MUST_NOT_WAIT  # a transaction could try many passwords at once
    refused_until_ms: int | None = None

    def poll() -> Reply | NoReply:
        nonlocal refused_until_ms
        if refused_until_ms is None:
            began_ms = client.frontend.now_ms()  # the first login of a user takes longer, and nobody shall notice
            reply = attempt()
            if reply is not WRONG_PASSWORD:
                return reply
            client.frontend.stats.rejected_logins += 1
            client.frontend.complain("login_failed", client.address)
            note_refusal(client, Denial("auth", client.last_command), user)
            refused_until_ms = began_ms + FAILED_LOGIN_MS
        return attempt() if client.frontend.now_ms() >= refused_until_ms else NO_REPLY

    return client.answer_when(poll)


def is_printable_name(text: bytes) -> bool:
    """Whether `text` can stand in a line of CLIENT LIST: visible ASCII characters without spaces."""
    return all(33 <= byte <= 126 for byte in text)


@command("auth", -2, "noscript loading stale fast no_auth allow_busy", before_login=True)
def auth(client: ClientState, argv: list[bytes]) -> Reply | NoReply:
    if len(argv) > 3:
        return SYNTAX
    if len(argv) == 2 and client.frontend.users.default.user.needs_no_password:
        return NO_PASSWORD_SET
    user, password = argv[1:] if len(argv) == 3 else (DEFAULT_USER, argv[1])

    def attempt() -> Reply | NoReply:
        is_right = log_in(client, user, password)
        return NO_REPLY if is_right is None else OK if is_right else WRONG_PASSWORD

    return _answer_login(client, user, attempt)


@command("hello", -1, "noscript loading stale fast no_auth allow_busy", before_login=True)
def hello(client: ClientState, argv: list[bytes]) -> Reply | NoReply:
    version = parse_integer(argv[1]) if len(argv) > 1 else None
    if len(argv) > 1 and version is None:
        return Error("ERR Protocol version is not an integer or out of range")
    if version not in (None, 2, 3):
        return Error("NOPROTO unsupported protocol version")

    login, name = _options(argv)

    def attempt() -> Reply | NoReply:
        if login and not (is_right := log_in(client, *login)):
            return NO_REPLY if is_right is None else WRONG_PASSWORD
        if not client.authenticated:
            return HELLO_NEEDS_AUTH
        if name is not None:
            client.name = name
        if version is not None:
            client.resp3 = version == 3
        return _greeting(client)

    return _answer_login(client, login[0] if login else None, attempt)


def _options(argv: list[bytes]) -> tuple[list[bytes], bytes | None]:
    """Return what HELLO has after AUTH, and after SETNAME. Raises Refused."""
    login, name, position = [], None, 2
    while position < len(argv):
        option = argv[position].lower()
        values = len(argv) - 1 - position
        if option == b"auth" and values >= 2:
            login = argv[position + 1 : position + 3]
            position += 3
        elif option == b"setname" and values >= 1:
            name = argv[position + 1]
            if not is_printable_name(name):
                raise Refused(NAME_REFUSED)
            position += 2
        else:
            raise Refused(f"ERR Syntax error in HELLO option '{printable(argv[position])}'")
    return login, name


def _greeting(client: ClientState) -> Reply:
    return {
        b"server": b"redis",
        b"version": redis_version(client.frontend).encode(),
        b"proto": 3 if client.resp3 else 2,
        b"id": client.id,
        b"mode": mode(client.frontend).encode(),
        b"role": b"master" if reports_master(client.frontend) else b"replica",
        b"modules": modules(client.frontend),
    }


@command(
    "reset",
    1,
    "noscript loading stale fast no_auth allow_busy",
    in_transaction="at once",
    before_login=True,
    while_subscribed=True,
)
def reset(client: ClientState, argv: list[bytes]) -> Reply:  # noqa: ARG001
    client.db = 0
    client.resp3 = False
    client.readonly = False
    client.never_blocks = client.wants_debugger = False
    for part in client.frontend.parts:
        part.on_reset(client)
    client.end_transaction()
    client.name = b""
    client.hidden_replies = max(client.hidden_replies, 0)  # CLIENT REPLY SKIP hides this reply, too
    default = client.frontend.users.default
    client.log_in(default, authenticated=default.admits_all)
    return Simple("RESET")

"""PING, ECHO, QUIT, SELECT, TIME, LOLWUT and DEBUG."""

from typing import Final

from raftkv.commands.numbers import parse_integer
from raftkv.commands.refusals import NOT_AN_INTEGER, wrong_words
from raftkv.commands.replies import OK, Error, Reply, Verbatim
from raftkv.commands.specs import help_reply
from raftkv.frontend.cluster_view import redis_version
from raftkv.frontend.frontend import ClientState, Frontend
from raftkv.frontend.pings import ping_reply
from raftkv.frontend.specs import LocalSpecs
from raftkv.runtime import clock

command: Final = LocalSpecs("connection", acl="connection")


DATABASE_OUT_OF_RANGE: Final = Error("ERR DB index is out of range")
_NO_INT: Final = Error("ERR value is out of range, value must between -2147483648 and 2147483647")


@command("ping", -1, "fast", while_subscribed=True, is_quick=True)
def ping(client: ClientState, argv: list[bytes]) -> Reply:
    if client.subscriptions and not client.resp3 and len(argv) <= 2:
        return [b"pong", *(argv[1:] or [b""])]  # in the shape of a message
    return ping_reply(argv)


@command("echo", 2, "loading stale fast", is_quick=True)
def echo(client: ClientState, argv: list[bytes]) -> Reply:  # noqa: ARG001
    return ping_reply(argv)


@command(
    "quit",
    -1,
    "noscript loading stale fast no_auth allow_busy",
    in_transaction="at once",
    before_login=True,
    while_subscribed=True,
)
def quit_(client: ClientState, argv: list[bytes]) -> Reply:  # noqa: ARG001
    client.close_when_sent = True
    return OK


@command("select", 2, "loading stale fast", is_quick=True)
def select(client: ClientState, argv: list[bytes]) -> Reply:
    number = parse_integer(argv[1])
    if number is None:
        return NOT_AN_INTEGER
    if not -(2**31) <= number < 2**31:
        return _NO_INT
    if not 0 <= number < databases(client.frontend):
        return DATABASE_OUT_OF_RANGE
    client.db = number
    return OK


def databases(frontend: Frontend) -> int:
    """How many databases there are. Only the Redis machine has more than one."""
    settings = frontend.settings
    return settings.redis.databases if settings.machine.class_ == "redis" else 1


@command("time", 1, "loading stale fast", group="server", acl="", is_quick=True)
def time(client: ClientState, argv: list[bytes]) -> Reply:  # noqa: ARG001
    seconds, microseconds = divmod(client.frontend.date_us(), 1_000_000)
    return [b"%d" % seconds, b"%d" % microseconds]


DEBUG_REFUSED: Final = Error(
    'ERR DEBUG command not allowed. If the enable-debug-command option is set to "local", you can run it from a local'
    " connection, otherwise you need to set this option in the configuration file, and then restart the server."
)


@command("lolwut", -1, "readonly fast", group="server", acl="", is_quick=True)
def lolwut(client: ClientState, argv: list[bytes]) -> Reply:
    if len(argv) > 2 and argv[1].lower() == b"version" and parse_integer(argv[2]) is None:
        return NOT_AN_INTEGER
    status = client.frontend.replica.status()
    rafts = [_raft(member, member == status.leader_id) for member in sorted(status.membership.all_voters)]
    specs = ["   ".join(parts).rstrip() for parts in zip(*rafts, strict=True)]
    version = redis_version(client.frontend)
    text = "\n".join([*specs, "", f"One of them has the flag, all have the log. Redis ver. {version}", ""])
    return Verbatim(text.encode())


def _raft(member: int, leads: bool) -> tuple[str, ...]:
    """Draw a member as a raft of logs with its number. The leader has a flag."""
    name = str(member)[:4].center(4)
    flag = ("|>>", "|  ") if leads else ("   ", "|  ")
    return (f"    {flag[0]}     ", f"    {flag[1]}     ", f"(==={name}===)", "(==========)", "~~~~~~~~~~~~")


_DEBUG_HELP: Final = (
    "ERROR <text>",
    "    Replies with this error, so that an application can be tested with it.",
    "SLEEP <seconds>",
    "    Stops this member for so long.",
)


@command("debug", -2, "admin noscript loading stale", group="server", acl="")
def debug(client: ClientState, argv: list[bytes]) -> Reply:
    if not client.frontend.settings.redis.enable_debug_command:
        return DEBUG_REFUSED
    subcommand = argv[1].lower()
    if subcommand == b"help":
        return help_reply("debug", _DEBUG_HELP)
    if subcommand == b"sleep" and len(argv) == 3:
        clock.sleep(_seconds(argv[2]))
        return OK
    if subcommand == b"error" and len(argv) == 3:
        return Error(argv[2].decode("utf-8", "surrogateescape"))
    return wrong_words("DEBUG", argv[1])


def _seconds(text: bytes) -> float:
    """Parse a time. As in Redis, anything that is no number means 0."""
    try:
        seconds = float(text)
    except ValueError:
        return 0.0
    return seconds if 0 < seconds < float("inf") else 0.0

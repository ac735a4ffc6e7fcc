"""The subcommands of CLIENT for client-side caching. `frontend/parts/tracking.py` does the work."""

from typing import Final

from raftkv.commands.refusals import SYNTAX
from raftkv.commands.replies import OK, Error, Reply, SetReply, printable
from raftkv.frontend.frontend import ClientState
from raftkv.frontend.parts.tracking import PREFIX_BYTES_MAX, PREFIXES_MAX, Tracking
from raftkv.frontend.specs import LocalSpecs
from raftkv.redis.handlers.arguments import integer

command: Final = LocalSpecs("connection", acl="connection")


REPORTS_NO_CHANGES: Final = Error("ERR this state machine does not tell which keys change, so nobody can cache them")
TWO_REDIRECTIONS: Final = Error("ERR A client can only redirect to a single other client")
NO_SUCH_CLIENT: Final = Error("ERR The client ID you want redirect to does not exist")
PREFIX_WITHOUT_BCAST: Final = Error("ERR PREFIX option requires BCAST mode to be enabled")
OPTIN_AND_OPTOUT: Final = Error("ERR You can't specify both OPTIN mode and OPTOUT mode")
OPTION_WITH_BCAST: Final = Error("ERR OPTIN and OPTOUT are not compatible with BCAST")
_ANOTHER_MODE: Final = (
    "ERR You can't switch {} before disabling tracking for this client, and then re-enabling it with a different mode."
)
TOO_MANY_PREFIXES: Final = Error(
    f"ERR a client can have at most {PREFIXES_MAX} prefixes, of at most {PREFIX_BYTES_MAX} bytes each"
)
CACHING_WITHOUT_MODE: Final = Error(
    "ERR CLIENT CACHING can be called only when the client is in tracking mode with OPTIN or OPTOUT mode enabled"
)
CACHING_YES: Final = Error("ERR CLIENT CACHING YES is only valid when tracking is enabled in OPTIN mode.")
CACHING_NO: Final = Error("ERR CLIENT CACHING NO is only valid when tracking is enabled in OPTOUT mode.")


@command("client|tracking", -3, "noscript loading stale")
def track(client: ClientState, argv: list[bytes]) -> Reply:
    """CLIENT TRACKING. Each call replaces the options of the call before, except the prefixes, which add up."""
    table = client.frontend.tracking
    modes, no_loop, redirect, prefixes = set(), False, 0, []
    args = iter(argv[3:])
    for arg in args:
        option = arg.lower()
        if option in (b"bcast", b"optin", b"optout"):
            modes.add(option.decode())
        elif option == b"noloop":
            no_loop = True
        elif option == b"redirect" and (text := next(args, None)) is not None:
            if redirect:
                return TWO_REDIRECTIONS
            redirect = integer(text)
            if table.find(redirect) is None:
                return NO_SUCH_CLIENT
        elif option == b"prefix" and (text := next(args, None)) is not None:
            prefixes.append(text)
        else:
            return SYNTAX
    if argv[2].lower() == b"off":
        table.on_reset(client)
        return OK
    if argv[2].lower() != b"on":
        return SYNTAX
    if not client.frontend.replica.machine_info.reports_changes:
        return REPORTS_NO_CHANGES
    before = client.tracking
    refusal = _mode_refusal(modes, prefixes, before)
    if refusal is not None:
        return refusal
    kept = [] if before is None else before.prefixes
    if "bcast" in modes:
        refusal = _prefix_refusal(prefixes, kept)
        if refusal is not None:
            return refusal
        kept = list({*kept, *(prefixes or [b""])})
    mode = modes.pop() if modes else "default"
    ticket = table.new_ticket() if no_loop else 0
    table.start(Tracking(client, table, mode, redirect, sorted(kept), ticket, signs=no_loop and _may_sign(client)))
    return OK


def _may_sign(client: ClientState) -> bool:
    """Whether all members understand the internal command ONBEHALF."""
    return client.frontend.replica.machine_info.knows_origins


def _mode_refusal(modes: set[str], prefixes: list[bytes], before: Tracking | None) -> Error | None:
    """Why these modes do not go together, or with the present mode."""
    if prefixes and "bcast" not in modes:
        return PREFIX_WITHOUT_BCAST
    if before is not None and ("bcast" in modes) != (before.mode == "bcast"):
        return Error(_ANOTHER_MODE.format("BCAST mode on/off"))
    if "bcast" in modes and len(modes) > 1:
        return OPTION_WITH_BCAST
    if len(modes) > 1:
        return OPTIN_AND_OPTOUT
    if before is not None and {before.mode, *modes} == {"optin", "optout"}:
        return Error(_ANOTHER_MODE.format("OPTIN/OPTOUT mode"))
    return None


def _prefix_refusal(prefixes: list[bytes], present: list[bytes]) -> Error | None:
    """Why a client may not have these prefixes. A key would be told twice if it began with two of them."""
    if len(prefixes) + len(present) > PREFIXES_MAX or any(len(each) > PREFIX_BYTES_MAX for each in prefixes):
        return TOO_MANY_PREFIXES
    overlapping = _overlapping(prefixes + present)
    prefixes = [prefix for prefix in prefixes if prefix in overlapping]
    for position, prefix in enumerate(prefixes):
        for others, which in ((present, "an existing"), (prefixes[position + 1 :], "another provided")):
            for other in others:
                if prefix.startswith(other) or other.startswith(prefix):
                    return Error(
                        f"ERR Prefix '{printable(prefix)}' overlaps with {which} prefix '{printable(other)}'."
                        " Prefixes for a single client must not overlap."
                    )
    return None


def _overlapping(prefixes: list[bytes]) -> set[bytes]:
    """Return the prefixes that begin with another one, and these others."""
    found: set[bytes] = set()
    shortest: bytes | None = None
    for prefix in sorted(prefixes):
        if shortest is not None and prefix.startswith(shortest):
            found |= {shortest, prefix}
        else:
            shortest = prefix
    return found


@command("client|caching", 3, "noscript loading stale")
def caching(client: ClientState, argv: list[bytes]) -> Reply:
    """CLIENT CACHING: choose whether the client will cache what its next command reads."""
    tracking, wanted = client.tracking, argv[2].lower()
    if tracking is None:
        return CACHING_WITHOUT_MODE
    if wanted not in (b"yes", b"no"):
        return SYNTAX
    if wanted == b"yes" and tracking.mode != "optin":
        return CACHING_YES
    if wanted == b"no" and tracking.mode != "optout":
        return CACHING_NO
    tracking.is_marked = True
    return OK


@command("client|trackinginfo", 2, "noscript loading stale")
def info(client: ClientState, argv: list[bytes]) -> Reply:  # noqa: ARG001
    tracking = client.tracking
    if tracking is None:
        return {b"flags": SetReply([b"off"]), b"redirect": -1, b"prefixes": []}
    flags = [b"on"]
    if tracking.mode != "default":
        flags.append(tracking.mode.encode())
    if tracking.is_marked:
        flags.append(b"caching-yes" if tracking.mode == "optin" else b"caching-no")
    if tracking.ticket:
        flags.append(b"noloop")
    if tracking.is_broken:
        flags.append(b"broken_redirect")
    return {b"flags": SetReply([*flags]), b"redirect": tracking.redirect, b"prefixes": [*tracking.prefixes]}


@command("client|getredir", 2, "noscript loading stale")
def redirection(client: ClientState, argv: list[bytes]) -> Reply:  # noqa: ARG001
    return -1 if client.tracking is None else client.tracking.redirect

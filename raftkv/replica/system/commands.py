"""RAFT.SESSION and RAFT.ONCE: the commands for exactly-once writes (docs/guides/exactly-once.md).

A handler is a function (system, context, position, argv) -> reply. The `..._refusal` functions are called twice: by the
leader before the command enters the log, and by every member that applies it. Their answer depends on `argv` alone.
"""

from collections.abc import Mapping
from typing import Any, Final

from raftkv.commands.command import Command, Kind, command_table
from raftkv.commands.failures import ENTRY_FULL
from raftkv.commands.numbers import parse_integer
from raftkv.commands.replies import OK, Error, Reply, unknown_command, wrong_arity
from raftkv.commands.specs import Specs
from raftkv.machine.envelope import inside_once, unwrap
from raftkv.machine.interface import DEFERRED, Context
from raftkv.machine.return_values import execute_writes
from raftkv.replica.system.sessions import NEW, no_session
from raftkv.replica.system.state import SystemState

command: Final = Specs("server", in_transaction="refused", is_system=True)

NOT_A_SESSION: Final = Error("ERR the session must be a number, as RAFT.SESSION OPEN has returned it")
NOT_A_SEQ: Final = Error("ERR seq must be a number from 1 to 9223372036854775807")
NOT_A_TTL: Final = Error("ERR TTL must be a number of milliseconds, 1 or more")
SYNTAX: Final = Error("ERR syntax error")


def number(text: bytes) -> int | None:
    """Parse 1 to 2^63-1 in its usual spelling. None for anything else."""
    value = parse_integer(text)
    return value if value is not None and value >= 1 else None


# ---- RAFT.ONCE


def once_refusal(argv: list[bytes], machine_commands: Mapping[bytes, Command], *, may_be_limited: bool) -> Error | None:
    """Why this RAFT.ONCE can never be applied. None: it can. `may_be_limited`: whether the command may be a script
    with the rights of its user. In old logs this is so only after the first change of users."""
    if len(argv) < 4:
        return wrong_arity("raft.once")
    if number(argv[1]) is None:
        return NOT_A_SESSION
    if number(argv[2]) is None:
        return NOT_A_SEQ
    inner = unwrap(argv) if may_be_limited else inside_once(argv)
    spec = machine_commands.get(inner[0].lower())
    if spec is None:
        return unknown_command(inner)
    if not spec.takes(len(inner)):
        return wrong_arity(spec.name)
    if spec.kind is not Kind.WRITE:
        # A read can safely be repeated without RAFT.ONCE, and its reply would take the room of replies to writes.
        return Error(f"ERR '{spec.name}' does not write: RAFT.ONCE is for writes, send it by itself")
    return None


@command("raft.once", -4, "write fast")
def once(system: SystemState, context: Context, position: int, argv: list[bytes]) -> Reply:
    refusal = once_refusal(argv, system.machine.commands, may_be_limited=system.users.index > 0)
    if refusal is not None:
        system.loaded_extensions.require_command(b"".join(argv[3:4]))
        return refusal
    session_id, seq = int(argv[1]), int(argv[2])
    session = system.sessions.renew(session_id, context.time_ms)
    if session is None:
        return no_session(session_id)
    found: Any = session.find(seq)
    if found is not NEW:
        reply: Reply = found
        return reply
    # Every member needs the reply, because it is kept, and so is part of the state.
    part = context.part(position, position + 1, session=session_id, wants_replies=True)
    [reply] = execute_writes(system.machine, system.meter, part, [inside_once(argv)])
    return reply if reply is DEFERRED else system.sessions.keep(session, seq, reply)


def once_without_write(system: SystemState, context: Context, argv: list[bytes]) -> Reply:
    """Answer a RAFT.ONCE that the leader of a `Machine` has not executed. The class plays no part in this."""
    session_id, seq = (number(argv[1]), number(argv[2])) if len(argv) >= 4 else (None, None)
    if session_id is None or seq is None:
        return SYNTAX
    session = system.sessions.renew(session_id, context.time_ms)
    found: Any = no_session(session_id) if session is None else session.find(seq)
    reply: Reply = ENTRY_FULL if found is NEW else found
    return reply


# ---- RAFT.SESSION


def session_refusal(argv: list[bytes]) -> Error | None:
    """Why this RAFT.SESSION is malformed. None: it is not."""
    meant = _meant(argv)
    return meant if isinstance(meant, Error) else None


def _meant(argv: list[bytes]) -> Command | Error:
    if len(argv) < 2:
        return wrong_arity("raft.session")
    spec = _SESSION.chosen(argv)
    if isinstance(spec, Error):
        return spec
    refusal = _open_refusal(argv) if spec.handler is _open else _session_id_refusal(argv)
    return refusal or spec


def _open_refusal(argv: list[bytes]) -> Error | None:
    if len(argv) == 2:
        return None
    if len(argv) != 4 or argv[2].lower() != b"ttl":
        return SYNTAX
    return NOT_A_TTL if number(argv[3]) is None else None


def _session_id_refusal(argv: list[bytes]) -> Error | None:
    return NOT_A_SESSION if number(argv[2]) is None else None


def session(system: SystemState, context: Context, position: int, argv: list[bytes]) -> Reply:
    meant = _meant(argv)
    reply: Reply = meant if isinstance(meant, Error) else meant.handler(system, context, position, argv)
    return reply


def opens_session(argv: list[bytes]) -> bool:
    return [arg.lower() for arg in argv[:2]] == [b"raft.session", b"open"]


def session_closed_by(argv: list[bytes]) -> int | None:
    is_close = len(argv) == 3 and [arg.lower() for arg in argv[:2]] == [b"raft.session", b"close"]
    return number(argv[2]) if is_close else None


def close_command(session_id: int) -> list[bytes]:
    return [b"RAFT.SESSION", b"CLOSE", b"%d" % session_id]


@command("raft.session|open", -2, "write fast", scope="all groups")
def _open(system: SystemState, context: Context, position: int, argv: list[bytes]) -> Reply:  # noqa: ARG001
    return system.sessions.open(context.time_ms, int(argv[3]) if len(argv) == 4 else None)


@command("raft.session|keepalive", 3, "write fast", scope="all groups")
def _keepalive(system: SystemState, context: Context, position: int, argv: list[bytes]) -> Reply:  # noqa: ARG001
    session_id = int(argv[2])
    return OK if system.sessions.renew(session_id, context.time_ms) is not None else no_session(session_id)


@command("raft.session|close", 3, "write fast", scope="all groups")
def _close(system: SystemState, context: Context, position: int, argv: list[bytes]) -> Reply:  # noqa: ARG001
    session_id = int(argv[2])
    return OK if system.sessions.close(session_id) else no_session(session_id)


@command("raft.session|info", 3, "write fast")
def _info(system: SystemState, context: Context, position: int, argv: list[bytes]) -> Reply:  # noqa: ARG001
    session_id = int(argv[2])
    found = system.sessions.table.get(session_id)
    if found is None:
        return no_session(session_id)
    return {
        b"ttl_ms": found.ttl_ms,
        b"remaining_ms": found.expires_ms - context.time_ms,
        b"settled": found.settled,
        b"newest": found.applied[-1] if found.applied else None,
        b"remembered": len(found.applied),
        b"replies": len(found.replies),
        b"reply_bytes": found.reply_bytes,
    }


command("raft.session", -2, "write fast", subcommands=tuple(spec for spec in command.specs if "|" in spec.name))(
    session
)
_SESSION: Final = command.specs[-1]
SPECS: Final = tuple(spec for spec in command.specs if "|" not in spec.name)
SYSTEM_COMMANDS: Final[Mapping[bytes, Command]] = command_table(SPECS)

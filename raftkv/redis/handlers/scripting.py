"""EVAL, EVALSHA and SCRIPT: run Lua scripts, and manage those that the cluster knows.

The script itself is in the log, and every member runs it. raftkv/redis/scripting/ has the way from here to the program.
"""

from typing import Any, Final

from raftkv.commands.command import Kind
from raftkv.commands.numbers import parse_integer
from raftkv.commands.refusals import NOT_AN_INTEGER, TOO_MANY_KEYS, Refused
from raftkv.commands.replies import OK, Error, Reply
from raftkv.commands.specs import Specs
from raftkv.redis.engine.database import Database
from raftkv.redis.engine.versions import SECOND_RELEASE
from raftkv.redis.handlers.costs import Cost
from raftkv.redis.scripting.host import ScriptHost, sha_of
from raftkv.redis.scripting.runner import UNTRIED_WORK, translation_steps

command: Final = Specs("scripting", acl="scripting", version=SECOND_RELEASE)

_FLAGS: Final = "noscript stale skip_monitor no_mandatory_keys"
READING: Final[dict[str, Any]] = {
    "flags": f"readonly {_FLAGS}",
    "keys": "RO access counted at 2",
    "cost_use": "upper limit",
}
RUNNING: Final[dict[str, Any]] = READING | {
    "flags": _FLAGS,
    "keys": "RW access update counted at 2",
    "kind": Kind.WRITE,
}
"""What the specs of EVAL, EVALSHA and FCALL share, with and without _RO."""

NOT_BUSY: Final = Error("NOTBUSY No scripts in execution right now.")
"""The reply to SCRIPT KILL. A script never runs while another command is executed, and ends by itself."""

NOT_SHOWN: Final = Error("NOSCRIPT No matching script.")
_NO_SCRIPT: Final = Error("NOSCRIPT No matching script. Please use EVAL.")
_SHA_LENGTH: Final = 40
_ENDS_OF_KEYS: Final = {b"%d" % count: 3 + count for count in range(32)}
"""A usual number of keys -> the position after the last key."""


def host_of(db: Database) -> ScriptHost:
    """Return what runs the scripts of this machine."""
    host: ScriptHost = db.keyspace.host
    return host


def split_keys(argv: list[bytes], refusal: Error = NOT_AN_INTEGER) -> tuple[list[bytes], list[bytes]]:
    """Return the keys and the other arguments of a script. The third argument is the number of keys. Raises Refused."""
    end = _ENDS_OF_KEYS.get(argv[2])
    if end is not None and end <= len(argv):  # a frequent case
        return argv[3:end], argv[end:]
    count = parse_integer(argv[2])
    if count is None:
        raise Refused(refusal)
    if count > len(argv) - 3:
        raise Refused(TOO_MANY_KEYS)
    if count < 0:
        raise Refused(Error("ERR Number of keys can't be negative"))
    return argv[3 : 3 + count], argv[3 + count :]


def _cost_of_eval(db: Database, argv: list[bytes]) -> Cost:
    sha = sha_of(argv[1])
    return cost_of_run(db, sha) if host_of(db).has(sha) else cost_of_new(argv[1])


def _cost_of_evalsha(db: Database, argv: list[bytes]) -> Cost:
    host: ScriptHost = db.keyspace.host
    sha = argv[1] if argv[1] in host.scripts else argv[1].lower()
    if sha in host.scripts:
        return _LITTLE if host.runner.work.get(sha) == 0 else cost_of_run(db, sha)  # a frequent case
    text = db.keyspace.scripts.find(sha)  # after a restart, or because there are too many scripts to keep
    return _LITTLE if text is None else cost_of_new(text)


@command("eval", -3, cost=_cost_of_eval, **RUNNING)
def eval_(db: Database, argv: list[bytes]) -> Reply:
    """Run a script, and keep its text for EVALSHA."""
    keys, arguments = split_keys(argv)
    text = argv[1]
    sha = sha_of(text)
    store, host = db.keyspace.scripts, host_of(db)
    if store.use(sha) is None:
        _take_translation(db, text)
        host.translate(sha, text)
        store.add_evaled(sha, text)
    return host.runner.run(db, host.translate(sha, text), keys, arguments)


@command("eval_ro", -3, cost=_cost_of_eval, **READING)
def eval_ro(db: Database, argv: list[bytes]) -> Reply:
    """Run a script that only reads. This changes no state, so the text is not kept."""
    keys, arguments = split_keys(argv)
    text, host = argv[1], host_of(db)
    sha = sha_of(text)
    if not host.has(sha) and not db.keyspace.is_scripting:  # in a transaction, admission has counted it
        _take_translation(db, text)
    return host.runner.run(db, host.translate(sha, text), keys, arguments, is_read=True)


@command("evalsha", -3, cost=_cost_of_evalsha, **RUNNING)
def evalsha(db: Database, argv: list[bytes]) -> Reply:
    """Run a script that the cluster knows. Hot: applications call most of their scripts this way."""
    host: ScriptHost = db.keyspace.host
    script = host.scripts.get(argv[1])
    store, end = db.keyspace.scripts, _ENDS_OF_KEYS.get(argv[2])
    if script is not None and end and end <= len(argv) and (script.name in store.loaded or store.use(script.name)):
        return host.runner.run(db, script, argv[3:end], argv[end:])
    sha = argv[1].lower()
    if len(sha) != _SHA_LENGTH:
        return _NO_SCRIPT
    keys, arguments = split_keys(argv)
    text = store.use(sha)
    if text is None:
        return _NO_SCRIPT
    return host.runner.run(db, script or host.translate(sha, text), keys, arguments)


@command("evalsha_ro", -3, cost=_cost_of_evalsha, **READING)
def evalsha_ro(db: Database, argv: list[bytes]) -> Reply:
    sha = argv[1].lower()
    if len(sha) != _SHA_LENGTH:
        return _NO_SCRIPT
    keys, arguments = split_keys(argv)
    text = db.keyspace.scripts.find(sha)
    if text is None:
        return _NO_SCRIPT
    host = host_of(db)
    return host.runner.run(db, host.translate(sha, text), keys, arguments, is_read=True)


def _take_translation(db: Database, text: bytes) -> None:
    """Count the work of translating a new script. Other members may have it translated already, but must count the
    same."""
    db.keyspace.budget.spend(translation_steps(text))


@command("script|load", 3, "noscript stale", scope="all groups")
def script_load(db: Database, argv: list[bytes]) -> Reply:
    text = argv[2]
    sha = sha_of(text)
    if db.keyspace.scripts.find(sha) is None:
        _take_translation(db, text)
        host_of(db).translate(sha, text)
    db.keyspace.scripts.add_loaded(sha, text)
    return sha


@command("script|exists", -3, "noscript", scope="database groups", merge="minimum")
def script_exists(db: Database, argv: list[bytes]) -> Reply:
    return [int(db.keyspace.scripts.find(sha.lower()) is not None) for sha in argv[2:]]


@command("script|show", 3, "noscript stale", version=11)
def script_show(db: Database, argv: list[bytes]) -> Reply:
    text = db.keyspace.scripts.find(argv[2].lower())
    return NOT_SHOWN if text is None else text


@command("script|flush", -2, "noscript", scope="all groups")
def script_flush(db: Database, argv: list[bytes]) -> Reply:
    if not is_flush_mode(argv):
        return Error("ERR SCRIPT FLUSH only support SYNC|ASYNC option")
    db.keyspace.scripts.flush()
    return OK


def is_flush_mode(argv: list[bytes]) -> bool:
    """Whether the arguments after FLUSH are SYNC, ASYNC or nothing."""
    return len(argv) == 2 or (len(argv) == 3 and argv[2].lower() in (b"sync", b"async"))


@command("script|kill", 2, "noscript allow_busy")
def script_kill(_db: Database, _argv: list[bytes]) -> Reply:
    return NOT_BUSY


@command("script|debug", 3, "noscript")
def script_debug(_db: Database, argv: list[bytes]) -> Reply:
    """There is no debugger: it would stop all members."""
    if argv[2].lower() == b"no":
        return OK
    if argv[2].lower() in (b"yes", b"sync"):
        return Error("ERR scripts cannot be debugged here, because all members run them. Use a redis-server for this")
    return Error("ERR Use SCRIPT DEBUG YES/SYNC/NO")


# How much work a call will be. This only helps to cut long pipelines, so every member may have its own opinion.


_LITTLE: Final = Cost(0)


def cost_of_new(text: bytes) -> Cost:
    """The cost of a script or library that this member does not know. Nobody can say how long it will run."""
    return Cost(translation_steps(text) + UNTRIED_WORK)


def cost_of_run(db: Database, name: bytes) -> Cost:
    """The cost of a script or function that is translated already."""
    return Cost(host_of(db).runner.work.get(name, UNTRIED_WORK))


def _cost_of_script(db: Database, argv: list[bytes]) -> Cost:  # noqa: ARG001
    """The cost of SCRIPT LOAD."""
    return Cost(translation_steps(argv[2])) if len(argv) > 2 and argv[1].lower() == b"load" else _LITTLE


# HELP


_HELP: Final = (
    "EXISTS <sha1> [<sha1> ...]",
    "    Tells for each script whether the cluster knows it.",
    "FLUSH [ASYNC|SYNC]",
    "    Forgets all scripts.",
    "KILL",
    "    Does nothing: a script ends by itself (script-steps-max).",
    "LOAD <script>",
    "    Keeps a script for EVALSHA, without running it.",
    "DEBUG NO",
    "    Does nothing: there is no debugger.",
)


command.container(
    "script", help_lines=_HELP, help_acl="scripting", kind=Kind.WRITE, cost=_cost_of_script, cost_use="upper limit"
)

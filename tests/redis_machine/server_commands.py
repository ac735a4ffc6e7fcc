"""Random lines of the commands about clients, users, logs and slots that are newer than Redis 7.0, on raftkv and on a
server that has them. `make differential` runs this as the family "server".

A line comes from a template, and each `{name}` in it from WORDS. Some lines then lose a word, or get one too many.
Errors must be equal. Of other replies, `_ask` keeps what two servers can have in common.
"""

import re
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from itertools import pairwise
from pathlib import Path
from random import Random
from typing import Any, Final

from raftkv.commands.replies import OK, Error, SetReply
from raftkv.frontend.client_filters import FILTERS
from raftkv.frontend.handlers.unused_names import UNUSED
from raftkv.redis.registry import SPECS
from tests.integration.cluster import Cluster
from tests.redis_machine.newer_servers import error_texts
from tests.redis_machine.words import Argv
from tests.support.ports import free_ports
from tests.support.redis_server import RespConnection, start_redis_server
from tests.support.waiting import wait_until

LINES_IN_SEQUENCE: Final = 40

WORDS: Final = {
    "number": "0|1|2|5|64|65|-1|x|99999999999999999999",
    "slot": "0|1|9|16384|-1|x",
    "db": "0|1|2|15|16|-1|x",
    "key": "a|b|06S|Qi|{Qi}a",
    "text": "ann|bob|ANN|nobody",
    "not": "|NOT-|not-",
    "filter": "{not}USER {user}|{not}NAME {text}|{not}LIB-NAME {text}|{not}LIB-VER {text}|{not}DB {db}|{not}TYPE {type}"
    "|{not}FLAGS {flags}|{not}CAPA {capa}|{not}ID {id}|{not}ID {id} {id}|{not}IP 192.0.2.1|{not}ADDR 192.0.2.1:1"
    "|{not}LADDR 192.0.2.1:1|IDLE {age}|MAXAGE {age}|SKIPME yes|SKIPME x",
    "filters": "{filter}|{filter} {filter}|{filter} {filter} {filter}",
    "user": "default|ann|nobody",
    "type": "normal|pubsub|master|REPLICA|x",
    "flags": "N|P|x|e|ex|S|?",
    "capa": "r|x|rr",
    "id": "999999|888888|0|-1|y",
    "age": "1000|0|-1|x",
    "rule": "db={db}|db={real},{db}|DB=1|db=|db=1,|alldbs|resetdbs|reset on nopass ~* +@all|(db={db} +get ~*)",
    "use": "GET a|PING|SELECT {real}|SWAPDB {real} {real}|FLUSHALL|FLUSHDB|DBSIZE",
    "real": "0|1|2",
    "log": "SLOW|large-request|LARGE-REPLY|x",
    "metrics": "1 CPU|1 net|2 CPU NET|2 CPU CPU|2 CPU x|1 x|2 NET|{number} CPU",
    "hot": "|COUNT {number}|DURATION 1000|DURATION x|SAMPLE {number}|SLOTS 1 {slot}|SLOTS {number} 1 {slot}",
    "order": "|ASC|desc|LIMIT {number}|LIMIT 16385",
    "metric": "key-count|KEY-COUNT|cpu-usec|x",
    "scan": "|MATCH *a*|MATCH {Qi}*|COUNT {number}|TYPE string|TYPE list|SLOT {slot}",
    "sha": "930269f31393d0be681588b6ab08dccee7d6bb67|930269F31393D0BE681588B6AB08DCCEE7D6BB67|e0e1|" + "0" * 40,
    "newer": "|".join(
        spec.name for spec in SPECS if "7.2" <= spec.since < "9" and spec.since not in ("8.10.0", "8.12.0")
    ),
}
"""Name -> its choices. The keys 06S and Qi are in the slots 0 and 1. The hash is that of the script `return(1)`."""

BOTH, REDIS, VALKEY = ("redis8", "valkey"), ("redis8",), ("valkey",)
ANYWHERE: Final = {
    "SET {key} " + "v" * 100: BOTH,
    "GET {key}": BOTH,
    "WAITAOF {number} {number} 1": BOTH,
    "WAITAOF 1 0 {number}": BOTH,
    "CLIENT KILL MAXAGE {age}": BOTH,
    "COMMAND INFO {newer}": REDIS,
    "COMMAND INFO clusterscan": VALKEY,
    "CONFIG SET maxmemory-policy volatile-lrm": REDIS,
    "HOTKEYS START METRICS {metrics} {hot} {hot}": REDIS,
    "HOTKEYS GET": REDIS,
    "HOTKEYS STOP": REDIS,
    "HOTKEYS RESET": REDIS,
    "CLIENT LIST {filters}": VALKEY,
    "CLIENT KILL {filters}": VALKEY,
    "CLIENT CAPA redirect x": VALKEY,
    "SCRIPT LOAD return(1)": VALKEY,
    "SCRIPT SHOW {sha}": VALKEY,
    "COMMANDLOG GET {number} {log}": VALKEY,
    "COMMANDLOG LEN {log}": VALKEY,
    "COMMANDLOG RESET {log}": VALKEY,
    "ACL SETUSER ann {rule} {rule}": VALKEY,
    "ACL GETUSER ann": VALKEY,
    "ACL DRYRUN ann {use}": VALKEY,
}
"""Template -> the kinds of servers that have its command."""

IN_CLUSTER: Final = {
    "CLUSTER MYSHARDID": BOTH,
    "CLUSTER SLOT-STATS SLOTSRANGE {slot} {slot}": BOTH,
    "CLUSTER SLOT-STATS ORDERBY {metric} {order} {order}": BOTH,
    "CLUSTER MIGRATION STATUS ALL": REDIS,
    "CLUSTER GETSLOTMIGRATIONS": VALKEY,
    "CLUSTERSCAN 0 {scan} {scan}": VALKEY,
}

BEGINNING: Final = (
    *("CLIENT KILL SKIPME yes", "FLUSHALL", "SCRIPT FLUSH", "HOTKEYS STOP", "HOTKEYS RESET"),
    "ACL SETUSER ann reset on nopass ~* +@all",
    "CONFIG SET commandlog-execution-slower-than -1 commandlog-reply-larger-than -1 commandlog-request-larger-than 120",
    *("COMMANDLOG RESET SLOW", "COMMANDLOG RESET LARGE-REQUEST", "COMMANDLOG RESET LARGE-REPLY"),
)
"""These lines undo the last sequence. A server refuses those that it does not need."""

OTHER_CLIENTS: Final = (
    ("CLIENT SETNAME ann", "CLIENT SETINFO LIB-NAME bob", "SELECT 1", "CLIENT NO-EVICT ON"),
    ("CLIENT SETNAME bob", "CLIENT SETINFO LIB-VER ann", "AUTH ann x", "CLIENT CAPA redirect", "MULTI"),
    ("CLIENT SETNAME eve", "SUBSCRIBE news"),
)


_BUS_PROTECTION = "cluster-bus-port-protected-mode"
"""With this default, Redis 8.12 starts no cluster without TLS, even on loopback."""


def _has_setting(program: str, name: str) -> bool:
    with start_redis_server(program=program) as port, RespConnection(port) as connection:
        return bool(connection.call(b"CONFIG", b"GET", name.encode()))


@contextmanager
def both_servers(program: str, kind: str, *, in_cluster: bool) -> Iterator[tuple[int, int]]:
    """Start raftkv and the other server. Yields their ports."""
    options = ["--appendonly", "yes", "--appendfsync", "always"]
    if in_cluster:
        options += ["--cluster-enabled", "yes", "--cluster-port", str(*free_ports(1))]
        options += ["--cluster-databases", "16"] if kind == "valkey" else []
        options += [f"--{_BUS_PROTECTION}", "no"] if _has_setting(program, _BUS_PROTECTION) else []
    with (
        tempfile.TemporaryDirectory() as directory,
        Cluster(Path(directory), 1, "--client-routing", "redirect" if in_cluster else "forward") as cluster,
        start_redis_server(*options, program=program) as port,
    ):
        if in_cluster:
            with RespConnection(port) as theirs:
                assert theirs.call(b"CLUSTER", b"ADDSLOTSRANGE", b"0", b"16383") == OK
                wait_until("the server has its slots", lambda: b"cluster_state:ok" in theirs.call(b"CLUSTER", b"INFO"))
        yield cluster.wait_leader().port, port


def compare(ports: tuple[int, int], kind: str, chance: Random, *, in_cluster: bool) -> None:
    """Send one sequence to both servers. Raises AssertionError if they differ and must not."""
    templates = [each for each, kinds in (ANYWHERE | IN_CLUSTER if in_cluster else ANYWHERE).items() if kind in kinds]
    with ExitStack() as stack:

        def connect(port: int, lines: tuple[str, ...]) -> RespConnection:
            connection = stack.enter_context(RespConnection(port, protocol=3))
            connection.pipeline([line.encode().split() for line in lines])
            return connection

        sides, *_others = [[connect(port, lines) for port in ports] for lines in (BEGINNING, *OTHER_CLIENTS)]
        sent = []
        while len(sent) < LINES_IN_SEQUENCE:
            argv = _changed(_filled(chance.choice(templates), chance).encode().split(), chance)
            if not _is_avoided(argv):
                sent.append(b" ".join(argv).decode())
                ours, theirs = (_ask(side, argv) for side in sides)
                shown = "\n".join([*sent, f"  ours   {ours!s:.500}", f"  theirs {theirs!s:.500}"])
                assert ours == error_texts(ours, theirs, kind), shown


def compare_settings(ports: tuple[int, int]) -> int:
    """Check that raftkv has all settings of the server, and takes the defaults of those without an effect. Return the
    number of settings. Raises AssertionError."""
    with RespConnection(ports[0], protocol=3) as ours, RespConnection(ports[1], protocol=3) as theirs:
        known, wanted = (side.call(b"CONFIG", b"GET", b"*") for side in (ours, theirs))
        assert not wanted.keys() - known.keys(), f"unknown settings: {sorted(wanted.keys() - known.keys())}"
        for name in wanted.keys() & {each.name.encode() for each in UNUSED}:
            assert ours.call(b"CONFIG", b"SET", name, wanted[name] or b"") == OK, name
    return len(wanted)


def _filled(template: str, chance: Random) -> str:
    return re.sub(r"\{([a-z]+)\}", lambda name: _filled(chance.choice(WORDS[name[1]].split("|")), chance), template)


def _changed(argv: Argv, chance: Random) -> Argv:
    if chance.random() > 0.1:
        return argv
    return argv[:-1] if len(argv) > 3 and chance.random() < 0.5 else [*argv, b"x"]


def _is_avoided(argv: Argv) -> bool:
    """Whether the line has filters of clients that differences.py names: a repeated one, or an odd ID."""
    if argv[0] != b"CLIENT":
        return False
    filters = [arg for arg in map(bytes.lower, argv) if arg in FILTERS]
    lists_below_1 = argv[1:3] == [b"LIST", b"ID"] and not {b"0", b"-1"}.isdisjoint(argv)
    lacks_number = any(name.endswith(b"ID") and text in (b"", b"x") for name, text in pairwise([*argv, b""]))
    return len(set(filters)) < len(filters) or lists_below_1 or lacks_number


def _ask(side: RespConnection, argv: Argv) -> Any:
    """Return the comparable part of the reply. A scan goes on until its end."""
    reply = side.call(*argv)
    if isinstance(reply, Error):
        return reply
    match argv[:2]:
        case [b"CLUSTERSCAN", _]:
            keys = set(reply[1])
            while reply[0] != b"0":
                reply = side.call(argv[0], reply[0], *argv[2:])
                keys.update(reply[1])
            return keys
        case [b"CLIENT", b"LIST"]:
            return sorted(re.findall(rb" name=(\w*)", reply.text))
        case [b"WAITAOF", _] | [b"CLUSTER", b"MYSHARDID"]:
            return len(reply)
        case [b"HOTKEYS", b"GET"] if reply is not None:
            return [(name, type(each)) for name, each in reply[0].items()]
        case [b"COMMANDLOG", b"GET"]:
            return [entry[2:4] for entry in reply]
        case [b"ACL", b"GETUSER"]:
            return [each.get(b"databases", b"alldbs") for each in (reply, *reply[b"selectors"])]
        case [b"ACL", b"DRYRUN"]:
            return reply == OK
        case [b"COMMAND", b"INFO"]:
            return [spec and [*map(_sorted, spec[:7]), *map(_key_spec, spec[8].items)] for spec in reply]
    return reply


def _sorted(reply: Any) -> Any:
    return sorted(reply.items, key=repr) if isinstance(reply, SetReply) else reply


def _key_spec(found: dict[bytes, Any]) -> Any:
    return {name: _sorted(each) for name, each in found.items() if name != b"notes"}

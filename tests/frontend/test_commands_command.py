"""COMMAND lists the commands of the state machine and those of the connection."""

import re
import socket
from collections.abc import Callable
from typing import Any

import pytest

from raftkv.commands.command import Command, Kind
from raftkv.commands.keys import keys_of
from raftkv.commands.replies import Error, SetReply, Simple
from raftkv.frontend.local_commands import LOCAL_COMMANDS, SPECS
from tests.support.cluster import Client, Cluster

ALL = [each for spec in SPECS for each in (spec, *spec.subcommands)]


@pytest.mark.parametrize("spec", ALL, ids=lambda spec: spec.name)
def test_a_spec_is_complete(spec: Command) -> None:
    assert spec.kind is Kind.LOCAL
    assert spec.name == spec.name.lower()
    assert spec.arity
    assert spec.summary
    assert spec.categories
    assert re.fullmatch(r"\d+\.\d+\.\d+", spec.since)
    assert len(spec.flags) == len(set(spec.flags))


def test_every_name_is_found_in_upper_and_lower_case() -> None:
    for spec in SPECS:
        assert LOCAL_COMMANDS[spec.name.encode()] is spec
        assert LOCAL_COMMANDS[spec.name.upper().encode()] is spec


def test_connection_and_machine_share_only_one_command(cluster: Cluster) -> None:
    assert cluster.frontend.replica.machine.commands.keys() & LOCAL_COMMANDS.keys() == {b"memory", b"MEMORY"}


def test_command_lists_each_spec_once(client: Client) -> None:
    specs = client.ask("command")
    names = [spec[0] for spec in specs]
    assert len(names) == len(set(names)) == client.ask("command count")
    assert {b"get", b"client", b"raft.status"} <= set(names)
    assert client.ask("command info") == specs


def test_info_has_the_shape_of_redis(cluster: Cluster) -> None:
    key_spec: dict[bytes, Any] = {
        b"flags": SetReply([Simple("RO"), Simple("access")]),
        b"begin_search": {b"type": b"index", b"spec": {b"index": 1}},
        b"find_keys": {b"type": b"range", b"spec": {b"lastkey": 0, b"keystep": 1, b"limit": 0}},
    }
    categories = SetReply([Simple("@read"), Simple("@string"), Simple("@fast")])
    get = [b"get", 2, SetReply([Simple("readonly"), Simple("fast")]), 1, 1, 1, categories]
    reply = cluster.connect(resp3=True).ask("command info get")
    assert reply == [[*get, SetReply([]), SetReply([key_spec]), SetReply([])]]


def test_info_of_subcommands_and_of_unknown_names(client: Client) -> None:
    reply = client.ask("command info client|KILL foo client|foo get|a a|b|c")
    assert reply[0][:2] == [b"client|kill", -3]
    assert reply[1:] == [None] * 4


def test_docs(cluster: Cluster) -> None:
    client = cluster.connect(resp3=True)
    docs = client.ask("command docs config|get getset foo")
    assert list(docs) == [b"config|get", b"getset"]
    assert docs[b"getset"][b"doc_flags"] == SetReply([Simple("deprecated")])
    assert docs[b"getset"][b"group"] == b"string"
    parameter = docs[b"config|get"][b"arguments"][0]
    assert parameter[b"flags"] == SetReply([Simple("multiple")])
    assert parameter[b"arguments"] == [{b"name": b"parameter", b"type": b"string"}]
    client.connection.sock.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 1 << 20)  # nobody sends while it reads
    everything = client.ask("command docs")
    assert len(everything) == client.ask("command count")
    assert b"client|kill" in everything[b"client"][b"subcommands"]


def test_list(client: Client) -> None:
    names = client.ask("command list")
    assert {b"get", b"client", b"client|kill", b"client|help"} <= set(names)
    assert client.ask("command list filterby pattern CLIENT|k*") == [b"client|kill"]
    connection = client.ask("command list filterby aclcat connection")
    assert b"ping" in connection
    assert b"get" not in connection
    assert client.ask("command list filterby module x") == []
    for wrong in ("foo", "filterby", "filterby foo bar"):
        assert client.ask(f"command list {wrong}") == Error("ERR syntax error")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("line", "keys"),
    [
        ("get a", [b"a"]),
        ("mset a 1 b 2", [b"a", b"b"]),
        ("mget a b c", [b"a", b"b", b"c"]),
        ("rename a b", [b"a", b"b"]),
        ("sort a store d", [b"a", b"d"]),
        ("client kill a", Error("ERR The command has no key arguments")),
        ("ping a b", Error("ERR The command has no key arguments")),
        ("get a b", Error("ERR Invalid number of arguments specified for command")),
        ("foo a b", Error("ERR Invalid command specified")),
        ("client foo a", Error("ERR Invalid command specified")),
    ],
)
def test_getkeys(client: Client, line: str, keys: Any) -> None:
    assert client.ask(f"command getkeys {line}") == keys


def test_getkeysandflags(client: Client) -> None:
    def flags(line: str) -> list[tuple[bytes, str]]:
        reply = client.ask(f"command getkeysandflags {line}")
        return [(key, " ".join(flag.text for flag in flags)) for key, flags in reply]

    assert flags("copy a b") == [(b"a", "RO access"), (b"b", "OW update")]
    assert flags("set a b") == [(b"a", "OW update")]
    assert flags("set a b get") == [(b"a", "RW access update")]
    assert flags("bitfield a get u8 0") == [(b"a", "RO access")]
    assert flags("bitfield a set u8 0 1") == [(b"a", "RW access update")]


def _spec(begin: dict[str, Any], find: dict[str, Any]) -> Command:
    key_spec = {"flags": ["RO"], "begin_search": begin, "find_keys": find}
    return Command(name="x", arity=-1, kind=Kind.READ, handler=print, key_specs=(key_spec,))


_INDEX = {"type": "index", "spec": {"index": 1}}
_KEYNUM = {"type": "keynum", "spec": {"keynumidx": 0, "firstkey": 1, "keystep": 1}}
_ONE = {"type": "range", "spec": {"lastkey": 0, "keystep": 1, "limit": 0}}
_HALF = {"type": "range", "spec": {"lastkey": -1, "keystep": 1, "limit": 2}}
_BEHIND = {"type": "keyword", "spec": {"keyword": "STREAMS", "startfrom": 1}}
_BEHIND_LAST = {"type": "keyword", "spec": {"keyword": "KEYS", "startfrom": -2}}


@pytest.mark.parametrize(
    ("begin", "find", "line", "keys"),
    [
        (_INDEX, _KEYNUM, "x 2 a b rest", "a b"),
        (_INDEX, _KEYNUM, "x 0 rest", None),
        (_INDEX, _KEYNUM, "x 3 a b", None),
        (_INDEX, _KEYNUM, "x -1 a b", None),
        (_INDEX, _KEYNUM, "x z a b", None),
        (_BEHIND, _HALF, "x count 5 streams a b 1 2", "a b"),
        (_BEHIND, _HALF, "x count 5", ""),
        (_BEHIND_LAST, _ONE, "x keys b keys a", "a"),
        (_INDEX, {"type": "unknown", "spec": {}}, "x a", ""),
    ],
)
def test_every_kind_of_key_spec(begin: Any, find: Any, line: str, keys: str | None) -> None:
    found = keys_of(_spec(begin, find), line.encode().split())
    assert found == (None if keys is None else [(key, ["RO"]) for key in keys.encode().split()])


def test_a_machine_without_key_specs(make_cluster: Callable[..., Cluster]) -> None:
    client = make_cluster(machine_class="register").connect()
    assert client.ask("command getkeys set value x") == Error("ERR The command has no key arguments")
    spec = Command(name="x", arity=3, kind=Kind.READ, handler=print, keys=(1, -1, 1))
    assert keys_of(spec, [b"x", b"a", b"b"]) == [(b"a", []), (b"b", [])]


def test_errors(client: Client) -> None:
    assert client.ask("command foo") == Error("ERR unknown subcommand 'foo'. Try COMMAND HELP.")
    assert client.ask("command count x") == Error("ERR wrong number of arguments for 'command|count' command")

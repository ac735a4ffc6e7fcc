"""The connection's own commands compared with a real redis-server: the same commands get the same replies, in RESP2 and
RESP3.

The test compares error texts and the structure of replies. It leaves out everything that cannot be equal: client
numbers, ports, and texts that a server writes in its own words (summaries, help, art).
"""

import shlex
from collections.abc import Callable, Iterator
from contextlib import closing
from random import Random
from typing import Any

import pytest

from raftkv.commands.replies import OK, Error, SetReply
from raftkv.frontend.handlers import cluster
from raftkv.frontend.handlers.unused_names import UNUSED
from raftkv.frontend.local_commands import SPECS
from tests.redis_machine.servers import WITH_LAST_OPTION
from tests.support.cluster import Client, Cluster
from tests.support.redis_server import RespConnection, start_redis_server

pytestmark = pytest.mark.redis

LINES = """
ping a b
echo
quit x
select 15
select 16
select -1
select abc
select 01
select 2147483647
select 2147483648
select 9223372036854775808
time a
hello 4
hello -2
hello abc
hello 3 foo
hello 2 setname
hello 2 auth a
hello 2 setname "a b"
hello 2 auth foo x
hello setname x
auth
auth a b c
auth a
auth default b
auth foo b
reset a
reset
client
client foo
client foo bar
client id x
client getname
client setname "a b"
client setname
client setname ""
client setname abc
client kill
client kill foo
client kill id
client kill id 0
client kill id abc
client kill id 5 addr
client kill addr 1.2.3.4:5
client kill laddr 1.1.1.1:1
client kill type foo
client kill type slave
client kill TYPE Pubsub
client kill user foo
client kill user default skipme foo
client kill skipme yes
client kill id 999999
client kill 127.0.0.1:1
client kill id 999999 foo bar
client list type foo
client list type master
client list id abc
client list id 0
client list id
client list foo
client list type
client reply foo
client reply
client unblock
client unblock x
client unblock x foo
client unblock 999999
client unblock 999999 foo
client unblock 999999 error
client unblock 999999 timeout x
client no-evict on
client no-evict foo
client no-evict
client trackinginfo
client getredir
client tracking
client tracking foo
client tracking on foo
client tracking off foo
client tracking on redirect 99999
client tracking on redirect x
client tracking on redirect
client tracking on prefix a
client tracking on optin optout
client tracking on optin optout bcast
client tracking on bcast optin prefix a
client tracking on prefix
client caching yes
client caching
client tracking on optin
client trackinginfo
client caching no
client caching foo
client caching yes
client trackinginfo
client trackinginfo
client tracking on optout
client tracking on bcast
client tracking on noloop
client trackinginfo
client caching yes
client getredir
client tracking off bcast
client tracking on bcast prefix a prefix ab
client tracking on bcast prefix b prefix a
client tracking on bcast prefix ab
client tracking on bcast prefix c noloop
client caching yes
client caching no
client trackinginfo
client tracking on
client tracking on optin
client tracking off
client tracking on optout
client trackinginfo
client caching no
client trackinginfo
client caching yes
client tracking off
client trackinginfo
config
config get
config foo
config foo bar
config set
config set a
config set a b
config set databases 5
config set maxclients abc
config set maxclients 0
config set maxclients 100 foo
config set maxclients 100 maxclients 200
config set maxclients 100 foo bar
config set requirepass "" bind
config set timeout -1
config set timeout 2147483648
config set client-query-buffer-limit abc
config set client-query-buffer-limit 2mb
config set loglevel notice
config set enable-debug-command yes
config set save ""
config set Maxclients 10000
config set "" a
config rewrite
config rewrite a
config resetstat a
config resetstat
config get foo*
config get MAXclients
config get maxclients MAXCLIENTS
config get save
config get maxmemory
config get maxmemory-policy
config get cluster-enabled
command count a
command foo
command info foo
command info get|a client|foo a|b|c
command docs foo
command getkeys
command getkeys get
command getkeys get a b
command getkeys foo a b
command getkeys ping a b
command getkeys client kill a
command getkeys client foo a
command getkeys mset a b c d
command getkeys mset a b c
command getkeys mget a b c
command getkeys copy a b
command getkeysandflags mset a b c d
command getkeysandflags set a b
command getkeysandflags set a b get
command getkeysandflags copy a b
command getkeysandflags lcs a b
command list filterby
command list filterby foo bar
command list filterby module foo
command list filterby aclcat foo
command list filterby pattern client|k*
command list filterby pattern PIN?
command list foo
wait a b
wait 1 b
wait 1 -1
wait 0 0
wait 1 18446744073709551615
wait 99999999999999999999 1
wait 1
role a
lolwut version foo
debug
debug sleep 0
debug sleep
debug sleep abc
debug error "LOADING not yet"
debug error
debug foo
cluster
cluster info
cluster slots a
cluster keyslot
cluster help
cluster foo
readonly
readwrite
asking
readonly a
info foo
info cluster
info modules
"""
CONTAINERS = ("client", "command", "config")
REFUSED = frozenset(spec.name.encode() for spec in cluster.command.specs if spec.handler is cluster.refused)
"""Subcommands that raftkv always refuses. Only their names and arities are compared."""

NEWER = frozenset(each.name.encode() for spec in SPECS for each in (spec, *spec.subcommands) if each.since > "7.1")
"""Commands of later versions of Redis and Valkey."""

NAMES_IN_REDIS = [
    spec.name.encode() for spec in SPECS if not spec.name.startswith(("raft.", "sentinel")) and spec.since < "7.1"
]

MISSING = frozenset({b"module|load", b"module|loadex", b"module|unload", b"memory|malloc-stats"})
"""Subcommands that raftkv does not have."""

OWN_WORDS = (b"summary", b"complexity", b"history", b"notes")

FLAGS = {"redis_enable_debug_command": "yes", "redis_default_extensions": "no"}


@pytest.fixture(scope="module")
def redis_port() -> Iterator[int]:
    with start_redis_server() as port:
        yield port


@pytest.fixture(scope="module", params=[False, True], ids=["resp2", "resp3"])
def resp3(request: pytest.FixtureRequest) -> bool:
    return bool(request.param)


@pytest.fixture
def pair(redis_port: int, resp3: bool, make_cluster: Callable[..., Cluster]) -> Iterator[tuple[RespConnection, Client]]:
    """A connection to redis-server and one to raftkv, with the same protocol version and without modules."""
    with RespConnection(redis_port, protocol=3 if resp3 else 2) as theirs:
        yield theirs, make_cluster(**FLAGS).connect(resp3)


@pytest.fixture(scope="module")
def shared_cluster() -> Iterator[Cluster]:
    """One member for all of `LINES`, as there is one redis-server. Each line gets new connections."""
    with closing(Cluster(**FLAGS)) as made:
        yield made


@pytest.mark.slow
@pytest.mark.parametrize("line", LINES.strip().splitlines())
def test_the_same_reply(redis_port: int, shared_cluster: Cluster, resp3: bool, line: str) -> None:
    args = [arg.encode() for arg in shlex.split(line)]
    with RespConnection(redis_port, protocol=3 if resp3 else 2) as theirs, shared_cluster.connected(resp3) as ours:
        assert ours.call(*args) == theirs.call(*args)


def shared(specs: Any) -> dict[bytes, Any]:
    """Return COMMAND's specs by name, in comparable form. Subcommands get a spec of their own."""
    found = {}
    for spec in specs:
        name, subcommands = spec[0], spec[9]
        found[name] = [*spec[:9], None]
        found |= shared(subcommands.items if isinstance(subcommands, SetReply) else subcommands)
    return {name: plain(spec) for name, spec in found.items() if name not in NEWER}


def plain(value: Any) -> Any:
    """Sort sets. Remove newer arguments, and the texts that each server writes in its own words."""
    if isinstance(value, SetReply):
        return SetReply(sorted(map(plain, value.items), key=repr))
    if isinstance(value, list):
        return [plain(each) for each in value if not isinstance(each, dict) or each.get(b"since", b"") < b"7.1"]
    if isinstance(value, dict):
        return {name: plain(each) for name, each in value.items() if name not in OWN_WORDS}
    return value


def test_command_info_of_every_own_command(redis_port: int, make_cluster: Callable[..., Cluster]) -> None:
    names = NAMES_IN_REDIS
    ours = make_cluster().connect(resp3=True)
    with RespConnection(redis_port, protocol=3) as theirs:
        their_specs = shared(theirs.call(b"COMMAND", b"INFO", *names))
    our_specs = shared(ours.call(b"COMMAND", b"INFO", *names))
    for name in our_specs:
        columns = slice(2) if name in REFUSED else slice(None)
        if name == b"exec":  # its conditions change its arity, flags and keys
            columns = slice(3, 8)
        assert our_specs[name][columns] == their_specs[name][columns], name
    assert their_specs.keys() - MISSING == our_specs.keys()


def test_command_docs_of_every_own_command(redis_port: int, make_cluster: Callable[..., Cluster]) -> None:
    names = NAMES_IN_REDIS
    ours = make_cluster().connect(resp3=True)
    with RespConnection(redis_port, protocol=3) as theirs:
        their_docs = theirs.call(b"COMMAND", b"DOCS", *names)
    our_docs = ours.call(b"COMMAND", b"DOCS", *names)
    assert list(our_docs) == names
    for name in names:
        for docs in (their_docs, our_docs):
            subcommands = docs[name].pop(b"subcommands", {})
            docs[name][b"subcommands"] = {
                key: each for key, each in subcommands.items() if key not in NEWER | REFUSED | MISSING
            }
        if name == b"exec":  # all its arguments are newer
            del our_docs[name][b"arguments"]
        assert plain(our_docs[name]) == plain(their_docs[name])
        # The entries also have the same order as in Redis.
        ordered = [key for key in their_docs[name] if key in our_docs[name]]
        assert [key for key in our_docs[name] if key in their_docs[name]] == ordered


def test_machine_commands_look_like_redis(pair: tuple[RespConnection, Client]) -> None:
    """A few commands of the state machine. tests/redis_machine compares all of them."""
    theirs, ours = pair
    for name in (b"GET", b"MSET", b"COPY", b"KEYS"):
        line = (b"COMMAND", b"INFO", name)
        assert (
            ours.call(*line) == theirs.call(*line)
            if not resp3
            else plain(ours.call(*line)) == plain(theirs.call(*line))
        )


LOGIN_LINES = (
    ["hello 3"],
    ["hello"],
    ["hello 4"],
    ['hello 3 setname "a b"'],
    ["hello 3 auth default wrong"],
    ["get a"],
    ["auth a", "auth default a", "auth foo pw", "ping"],
    ["auth pw", "auth bad", "get a", "client setname x", "reset", "get a", "auth default pw", "client getname"],
    ["auth pw", "config get requirepass"],
    ["client foo", "object encoding", "config get maxmemory"],
    ["auth pw", "subscribe a", "client foo", "object encoding", "object encoding a"],
)


@pytest.mark.long
@pytest.mark.parametrize("lines", LOGIN_LINES, ids=lambda lines: ";".join(lines))
def test_the_same_login(lines: list[str], make_cluster: Callable[..., Cluster]) -> None:
    ours = make_cluster(client_requirepass="pw").connect()
    with start_redis_server("--requirepass", "pw") as port, RespConnection(port) as theirs:
        for line in lines:
            args = [arg.encode() for arg in shlex.split(line)]
            assert ours.call(*args) == theirs.call(*args), line


KEYS_OF = """
sort a store d
sort a by store get store limit store store store d
sort a store b store c
bitfield k get u8 0
bitfield k get u8 0 set u8 0 1
bitfield k overflow sat get u8 0
bitfield k get u8
georadius k 1 2 3 m storedist d
sintercard 0 a
pfmerge a b
"""
WORDS = b"a b 0 1 2 -1 STORE STOREDIST GET SET BY WEIGHTS COUNT u8 INCRBY OVERFLOW LIMIT LEFT alpha".split()


@pytest.mark.long
def test_the_same_keys_are_found_in_any_arguments(redis_port: int, cluster: Cluster) -> None:
    random = Random(1)
    names = [spec.name for top in cluster.frontend.commands.specs for spec in top.subcommands or [top]]
    lines = [line.encode().split() for line in KEYS_OF.strip().splitlines()]
    for name in names:
        lines += [name.encode().split(b"|") + random.choices(WORDS, k=random.randrange(9)) for _ in range(15)]
    lines = [line for line in lines if line[0] not in WITH_LAST_OPTION or len(line) <= 3]
    lines = [line for line in lines if line[0] != b"exec"]  # its conditions are newer
    lines = [line for line in lines if (line[0], len(line)) != (b"pfmerge", 2)]  # Redis 7.0 finds no key there
    ours = cluster.connect()
    with RespConnection(redis_port) as theirs:
        for line in lines:
            for how in (b"GETKEYS", b"GETKEYSANDFLAGS"):
                expected = theirs.call(b"COMMAND", how, *line)
                if expected != Error("ERR Invalid command specified"):  # redis-server lacks raftkv's own commands
                    assert ours.call(b"COMMAND", how, *line) == expected, line


@pytest.mark.long
def test_settings_without_an_effect_accept_the_same_values_as_redis(redis_port: int, cluster: Cluster) -> None:
    ours = cluster.connect()
    different: list[tuple[str, str]] = []

    def is_same(name, our, their):
        """The error of a setting with newer values lists them."""
        return our == their or (name in WITH_NEWER_VALUES and type(our) is type(their) is Error)

    with RespConnection(redis_port) as theirs:
        for name, _default, _read, _key in UNUSED:
            first = theirs.call(b"CONFIG", b"GET", name.encode())
            if not first or name in (*START_SETTINGS, *ANY_TEXT):  # `make differential` compares the newer ones
                continue
            assert ours.call(b"CONFIG", b"GET", name.encode()) == first
            for value in ("yes", "no", "0", "-1", "2147483647", "2147483648", "64mb", "x", "", first[1].decode()):
                lines = ([b"SET", name.encode(), value.encode()], [b"GET", name.encode()])
                answers = [(ours.call(b"CONFIG", *line), theirs.call(b"CONFIG", *line)) for line in lines]
                different.extend((name, value) for our, their in answers if not is_same(name, our, their))
    # This redis-server was built without the allocator that `activedefrag` needs.
    assert different == [("activedefrag", "yes"), ("activedefrag", "yes")]


WITH_NEWER_VALUES = ("cluster-replica-no-failover", "cluster-slave-no-failover", "rdbcompression", "repl-diskless-load")
ANY_TEXT = ("oom-score-adj-values", "proc-title-template")
START_SETTINGS = {
    "save": ["900 1 300 10", "900", "0 1", "1 -1", "900  1", "+5 01", "a b", ""],
    "appendfsync": ["everysec", "ALWAYS", "x", "no"],
    "appendonly": ["no"],
    "client-output-buffer-limit": ["normal 0 0 0 slave 0 0 0", "normal 1mb 2 3", "replica 4 5 6 pubsub 7 8 9", "x"],
    "latency-tracking-info-percentiles": ["50.0 99.99 1e1 0 100", "101", "-1", "a", "nan", "50  60", ""],
}


@pytest.mark.slow
@pytest.mark.parametrize("name", START_SETTINGS)
def test_settings_of_start_scripts(client: Client, name: str) -> None:
    with start_redis_server() as port, RespConnection(port) as theirs:
        for value in START_SETTINGS[name]:
            for line in ([b"SET", name.encode(), value.encode()], [b"GET", name.encode()]):
                assert client.call(b"CONFIG", *line) == theirs.call(b"CONFIG", *line), value


def test_new_users_get_the_channels_of_acl_pubsub_default(cluster: Cluster) -> None:
    ours = cluster.connect(resp3=True)
    with start_redis_server() as port, RespConnection(port, protocol=3) as theirs:
        for default in (b"allchannels", b"resetchannels"):
            for rules in (b"on", b"resetchannels &a", b"off", b"reset", b"(+get ~a) (resetchannels)"):
                found = []
                for each in (ours, theirs):
                    assert each.call(b"CONFIG", b"SET", b"acl-pubsub-default", default) == OK
                    assert each.call(b"ACL", b"SETUSER", default, *rules.split()) == OK
                    user = each.call(b"ACL", b"GETUSER", default)
                    found.append([selector[b"channels"] for selector in (user, *user[b"selectors"])])
                assert found[0] == found[1], rules


@pytest.mark.slow
def test_setting_and_removing_a_password(redis_port: int, cluster: Cluster) -> None:
    ours = cluster.connect()
    with RespConnection(redis_port) as theirs:
        for client in (ours, theirs):
            assert client.call(b"CONFIG", b"SET", b"requirepass", b"pw") == OK
            assert client.call(b"AUTH", b"bad") == Error(
                "WRONGPASS invalid username-password pair or user is disabled."
            )
            assert client.call(b"AUTH", b"pw") == OK
            assert client.call(b"CONFIG", b"SET", b"requirepass", b"") == OK
            assert isinstance(client.call(b"AUTH", b"pw"), Error)


THRESHOLDS = ("hash-max-ziplist-entries", "hash-max-listpack-value", "set-max-intset-entries", "hll-sparse-max-bytes")
VALUES = ("x", "-1", "9223372036854775807", "9223372036854775808", "1k", "1KB", "", "07", "100", "kb", "1.5")


@pytest.mark.slow
@pytest.mark.parametrize("name", THRESHOLDS)
def test_setting_a_threshold(redis_port: int, cluster: Cluster, name: str) -> None:
    ours = cluster.connect()
    with RespConnection(redis_port) as theirs:
        for value in VALUES:
            for line in (
                (b"SET", name.encode(), value.encode()),
                (b"GET", name.replace("ziplist", "listpack").encode()),
            ):
                assert ours.call(b"CONFIG", *line) == theirs.call(b"CONFIG", *line), (name, value)


@pytest.mark.slow
def test_info_has_the_sections_and_fields_of_redis(redis_port: int, cluster: Cluster) -> None:
    """INFO has the sections of Redis in the same order. A field that Redis also has is in the same section."""

    def places(text: bytes) -> dict[str, str]:
        section, found = "", {}
        for line in text.decode().splitlines():
            if line.startswith("# "):
                section = line
            elif ":" in line:
                found[line.partition(":")[0]] = section
        return found

    with RespConnection(redis_port) as theirs:
        their_text = theirs.call(b"INFO")
    our_text = cluster.connect().call(b"INFO")
    known, ours = places(their_text), places(our_text)
    assert {field: section for field, section in ours.items() if field in known}.items() <= known.items()
    assert len(ours.keys() & known.keys()) > 50
    sections = [line for line in our_text.splitlines() if line.startswith(b"# ") and line != b"# Raft"]
    assert sections == [line for line in their_text.splitlines() if line.startswith(b"# ")]

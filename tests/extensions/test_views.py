"""Procedures, the catalog and views in one shard."""

import sys
import threading

import pytest

import raftkv
from examples.lookup import ByValue, lookup
from raftkv.commands.replies import OK
from raftkv.errors import CommandError
from raftkv.redis.engine import catalog, database
from raftkv.redis.extensions.views import keeper
from raftkv.redis.machine import RedisMachine
from raftkv.runtime.user_code.module_loader import ModuleLoader
from raftkv.testing import Harness
from raftkv.web.readiness import why_unready
from tests.support.views import STEERED, steered, use_shortest_slices, views_at

FIND = "LOOKUP.FIND u: red"


@pytest.fixture
def cluster(make_cluster, monkeypatch):
    use_shortest_slices(monkeypatch)
    cluster = make_cluster(voters=3, extension=STEERED)
    assert cluster.connect().pipeline("HSET u:1 color red", "LOOKUP.INDEX u: color") == [1, OK]
    cluster.advance(600)
    return cluster


@pytest.fixture
def harness():
    harness = Harness(extensions=[steered])
    harness.call("HSET", "u:1", "color", "red", "size", 1)
    harness.call("LOOKUP.INDEX", "u:", "color")
    assert harness.call(*FIND.split()) == [b"u:1"]
    return harness


def steps(cluster, count):
    for _ in range(count):
        cluster.step()


def begin(cluster, client, line):
    client.post(line.encode().split())
    steps(cluster, 30)
    assert client.is_silent


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("HSET u:2 color red", [b"u:1", b"u:2"]),
        ("HSETEX u:2 PX 9999 FIELDS 1 color red", [b"u:1", b"u:2"]),
        ("HSET other color red", [b"u:1"]),
        ("COPY u:1 u:2", [b"u:1", b"u:2"]),
        ("RENAME u:1 u:2", [b"u:2"]),
        ("EVAL redis.call('del','u:1') 0", []),
        ("HSET u:1 color blue", []),
        ("HDEL u:1 color", []),
        ("SET u:1 red", []),
        ("MSET u:1 red", []),
        ("DEL u:1", []),
        ("MOVE u:1 1", []),
        ("PEXPIRE u:1 5", []),
        ("HPEXPIRE u:1 5 FIELDS 1 color", []),
        ("LOOKUP.INDEX u: size", []),
    ],
)
def test_a_view_follows_each_kind_of_change(harness, line, expected):
    harness.call(*line.split())
    harness.call(*FIND.split())
    harness.advance(ms=5)
    assert harness.call(*FIND.split()) == expected


def test_a_procedure_calls_data_commands(harness):
    assert harness.call("LOOKUP.SEND", "HGETALL", "u:1") == {b"color": b"red", b"size": b"1"}
    refused = {"DEL u:1": "writes=True", "GET u:1": "WRONGTYPE", "GET": "number of arguments", "EVICT x": "not a data"}
    for line, error in refused.items():
        with pytest.raises(CommandError, match=error):
            harness.call("LOOKUP.SEND", *line.split())
    harness.call("LOOKUP.DROP", "u:", "red")
    assert (harness.call("DBSIZE"), harness.call("LOOKUP.NAMES")) == (0, [])


def test_the_catalog_is_limited(harness):
    with pytest.raises(CommandError, match="4194304 bytes"):
        harness.call("LOOKUP.INDEX", "v:", bytes(catalog.CATALOG_BYTES_MAX))
    assert harness.call("LOOKUP.NAMES") == [b"u:"]


def test_the_harness_raises_the_exception_of_a_view(harness):
    with pytest.raises(AssertionError):
        harness.call("LOOKUP.FIND", "u:", "bug")


def test_wrong_declarations_are_refused():
    def keyed(client: raftkv.ClientHandle, key: bytes) -> None: ...
    def clientless(db: raftkv.DatabaseHandle) -> None: ...

    extension = raftkv.Extension("wrong")
    for function, error in ((keyed, "has no keys"), (clientless, "ClientHandle")):
        with pytest.raises(raftkv.DeclarationError, match=error):
            extension.procedure(function)
    with pytest.raises(raftkv.DeclarationError, match="list of module names"):
        extension.view(imports="numpy")(ByValue)
    with pytest.raises(raftkv.DeclarationError, match="one view"):
        lookup.view(ByValue)


@pytest.mark.parametrize("resp3", [False, True])
def test_a_pipeline_keeps_its_order_at_a_follower(cluster, resp3):
    replies = cluster.connect(at=2, resp3=resp3).pipeline(FIND, "RENAME u:1 u:2", FIND, "DEL u:2", FIND)
    assert replies == [[b"u:1"], OK, [b"u:2"], 1, []]


def test_no_result_can_reach_the_state(cluster):
    client = cluster.connect()
    assert "not allowed inside a transaction" in client.pipeline("MULTI", FIND, "DISCARD")[1].text
    assert "Unknown Redis command" in client.ask("EVAL return(redis.call('lookup.names')) 0").text
    assert "unknown command" in client.ask(f"RAFT.ONCE 1 1 {FIND}").text
    for internal in ("QUERYVIEW x", "READCATALOG x", "CHANGECATALOG a b c"):
        assert "unknown command" in client.ask(internal).text


def test_concurrent_changes_of_the_catalog_are_all_kept(cluster):
    clients = [cluster.connect(at=member) for member in (1, 1, 2, 3)]
    for number, client in enumerate(clients):
        client.post([b"LOOKUP.INDEX", b"%d" % number, b"color"])
    assert [client.wait() for client in clients] == [OK] * 4
    assert clients[0].ask("LOOKUP.NAMES") == [b"0", b"1", b"2", b"3", b"u:"]


def test_the_catalog_goes_with_the_keys_of_its_database(cluster):
    client = cluster.connect()
    assert client.pipeline("SWAPDB 0 1", "LOOKUP.NAMES", "SELECT 1", FIND) == [OK, [], OK, [b"u:1"]]
    for flush in ("FLUSHDB", "FLUSHALL"):
        assert client.pipeline(flush, "LOOKUP.NAMES", "LOOKUP.INDEX u: color", FIND) == [OK, [], OK, []]


def test_the_catalog_is_in_snapshots_and_digests(cluster):
    machine, copy = cluster.replicas[1].machine, RedisMachine()
    copy.restore(machine.snapshot())
    assert (copy.state_hash(), sum(copy.digests())) == (machine.state_hash(), sum(machine.digests()))
    copy.keyspace.databases[0].catalog = catalog.EMPTY_CATALOG
    assert copy.state_hash() != machine.state_hash()
    assert sum(copy.digests()) != sum(machine.digests())


def test_a_dropped_view_lingers_and_then_costs_nothing(cluster):
    client, before = cluster.connect(), views_at(cluster, 1)
    client.pipeline("LOOKUP.DROP u:", "RENAME u:1 u:2")
    cluster.advance(1000, step_ms=100)
    assert client.pipeline("LOOKUP.INDEX u: color", FIND, "LOOKUP.DROP u:") == [OK, [b"u:2"], OK]
    assert views_at(cluster, 1) == before
    cluster.advance(keeper.LINGER_MS + 1000, step_ms=100)
    for member, replica in cluster.replicas.items():
        assert not views_at(cluster, member)
        assert not replica.machine.keyspace.databases[0].has_observers


def test_a_query_waits_until_overdue_keys_are_removed(cluster, monkeypatch):
    client = cluster.connect()
    monkeypatch.setattr(database, "SWEEP_KEYS_MAX", 1)
    client.pipeline(*(line for at in range(40) for line in (f"HSET u:{at} color red", f"PEXPIRE u:{at} 5")))
    cluster.now_ms += 10
    assert client.ask(FIND) == []


@pytest.mark.internal_errors("ZeroDivisionError")
def test_a_view_that_raises_is_rebuilt_with_backoff(cluster, monkeypatch):
    client = cluster.connect()
    with monkeypatch.context() as patch:
        patch.setattr(ByValue, "update", lambda *_: 1 / 0)
        assert client.ask("RENAME u:1 u:2") == OK
        assert "internal error in the view 'u:'" in client.ask(FIND).text
    cluster.advance(2000, step_ms=100)
    assert client.ask(FIND) == [b"u:2"]


@pytest.mark.internal_errors("a query of the extension lookup", "lookup.drop")
def test_an_exception_in_a_query_or_procedure_costs_only_that_command(cluster):
    before = views_at(cluster, 1)
    query, procedure, found = cluster.connect().pipeline("LOOKUP.FIND u: bug", "LOOKUP.DROP missing", FIND)
    assert "internal error in the view" in query.text
    assert "internal error in 'lookup.drop' (KeyError)" in procedure.text
    assert (found, views_at(cluster, 1)) == ([b"u:1"], before)


def test_a_long_query_lets_others_run_and_times_out(cluster):
    client, other = cluster.connect(), cluster.connect()
    begin(cluster, client, "LOOKUP.FIND u: endless")
    other.post([b"SET", b"a", b"1"])
    steps(cluster, 10)
    assert other.receive() == OK
    cluster.now_ms += 5000
    cluster.run()
    assert client.receive().text.startswith("ERR Timeout limit was reached")


def test_a_query_ends_when_its_client_goes(cluster):
    client, [live] = cluster.connect(), views_at(cluster, 1)
    begin(cluster, client, "LOOKUP.FIND u: endless")
    client.close()
    cluster.now_ms += 1001
    steps(cluster, 10)
    slices = live.view.slices
    steps(cluster, 30)
    assert live.view.slices == slices > 0
    cluster.advance(keeper.LINGER_MS + 1000, step_ms=100)
    assert not live.queries


def test_a_restarted_member_is_not_ready_and_gives_no_partial_result(cluster):
    cluster.restart(2)
    client, views = cluster.connect(at=2), cluster.replicas[2].machine_info.extensions.views
    views.load_modules = lambda _: False
    client.connection.frontend.procedures.peers.on_link_down(1)
    cluster.advance(600)
    client.send(FIND.encode().split())
    cluster.advance(5200, step_ms=100)
    assert client.receive().text.startswith("LOADING 'u:'")
    assert "building its indexes" in why_unready(client.connection.frontend).reason
    views.load_modules = lambda _: True
    cluster.advance(100)
    assert not why_unready(client.connection.frontend)
    views.load_modules = lambda _: False
    assert client.pipeline(FIND, "LOOKUP.INDEX v: color") == [[b"u:1"], OK]
    assert not why_unready(client.connection.frontend)


def test_writes_wait_for_a_view_that_is_behind(cluster):
    client, [live] = cluster.connect(), views_at(cluster, 1)
    client.post(*([b"HSET", b"u:%d" % at, b"color", b"red"] for at in range(2 * keeper.BACKLOG_KEYS_MAX)))
    steps(cluster, 10)
    begin(cluster, other := cluster.connect(), "SET a 1")
    assert len(live.backlog) > keeper.BACKLOG_KEYS_MAX
    assert other.wait() == OK


def test_views_count_as_data_and_full_memory_allows_only_drops(cluster):
    leader, client = cluster.replicas[1], cluster.connect()
    assert leader.machine.evictor.data_bytes() > 1_000_000
    leader.admission.memory_is_full = True
    assert client.ask("LOOKUP.INDEX v: color").text.startswith("OOM")
    assert client.ask("LOOKUP.DROP u:") == OK


@pytest.mark.long
@pytest.mark.parametrize(
    ("rules", "is_allowed"),
    [
        (["+@read", "%R~u*"], True),
        (["+lookup.find", "~u:*"], True),
        (["(+@lookup ~*)"], True),
        (["+@all", "~u:1*"], False),
        (["+@all", "~u:?"], False),
        (["+@all", "%W~*"], False),
        (["+@all", "-@lookup", "~*"], False),
        (["+@all", "~v*", "(+strlen ~*)"], False),
        (["+@all", "~*", "db=1"], False),
    ],
)
def test_a_user_needs_all_keys_of_the_prefix(cluster, rules, is_allowed):
    client = cluster.connect()
    assert client.call(*b"ACL SETUSER ann on nopass".split(), *map(str.encode, rules)) == OK
    reply = client.pipeline("AUTH ann x", FIND)[1]
    assert reply == [b"u:1"] if is_allowed else reply.text.startswith("NOPERM")


@pytest.mark.parametrize(("keys", "is_allowed"), [("~*", True), ("~u:*", False)])
def test_a_procedure_that_names_no_prefixes_needs_all_keys(cluster, monkeypatch, keys, is_allowed):
    monkeypatch.setattr("raftkv.ClientHandle.check_prefixes", lambda *_: None)
    reply = cluster.connect().pipeline(f"ACL SETUSER ann on nopass +@all {keys}", "AUTH ann x", FIND)[2]
    assert reply == [b"u:1"] if is_allowed else reply.text.startswith("NOPERM")


def test_calls_and_running_queries_follow_the_permissions(cluster):
    client, admin = cluster.connect(), cluster.connect()
    assert client.pipeline("ACL SETUSER ann on nopass +@all %R~*", "AUTH ann x") == [OK, OK]
    assert client.ask("LOOKUP.DROP u: red").text.startswith("NOPERM")
    views = cluster.replicas[1].machine_info.extensions.views
    views.load_modules = lambda _: False
    assert admin.ask("LOOKUP.INDEX u color") == OK
    begin(cluster, client, "LOOKUP.FIND u red")
    assert admin.ask("ACL SETUSER ann resetkeys") == OK
    views.load_modules = lambda _: True
    assert client.wait().text.startswith("NOPERM")


def test_a_pause_of_writes_stops_procedures_that_write(cluster):
    client = cluster.open_all().connect()
    assert client.pipeline("CLIENT PAUSE 9000 WRITE", FIND) == [OK, [b"u:1"]]
    begin(cluster, client, "LOOKUP.DROP u:")


def test_modules_are_imported_in_a_thread(tmp_path, monkeypatch):
    (tmp_path / "heavy_library.py").write_text("import threading\nthread = threading.current_thread()")
    monkeypatch.syspath_prepend(tmp_path)
    loader, names = ModuleLoader(), ["missing_library", "heavy_library"]
    assert not loader.load(names)
    loader._thread.join()
    assert loader.load(names)
    assert sys.modules.pop("heavy_library").thread is not threading.current_thread()

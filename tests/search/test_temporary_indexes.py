"""A TEMPORARY index goes with its documents once no member has used it for its idle time, and never earlier."""

from collections.abc import Callable

import pytest

import raftkv.extensions.search.engine.view  # simulated time would outrun the import thread
from raftkv.commands.replies import OK
from raftkv.extensions.search.commands import expiry
from raftkv.frontend.procedures import Await
from raftkv.redis.extensions.procedure_host import PAUSE
from tests.support.moving import SPREAD

CREATE = "FT.CREATE i PREFIX 1 d: TEMPORARY 5 FILTER @n>0 SCHEMA n NUMERIC"
PERMANENT = CREATE.replace("TEMPORARY 5 ", "")
ALIVE, EXPIRED = ([b"i"], 4), ([], 2)


def filled(cluster):
    client = cluster.connect()
    for line in (CREATE, "HSET d:{a} n 1", "HSET d:{b} n 2", "HSET d:unindexed n 0", "HSET other n 1"):
        assert client.ask(line) in (OK, 1)
    return cluster


@pytest.fixture(params=["three members", pytest.param("two shards", marks=pytest.mark.long)])
def cluster(make_cluster, request):
    if request.param == "three members":
        return filled(make_cluster(voters=3))
    cluster = make_cluster()
    cluster.add_group(2, [2])
    assert cluster.connect().ask(SPREAD) == OK
    return filled(cluster)


def state_after(cluster, ms, at=1):
    cluster.advance(ms, 100)
    client = cluster.connect(at=at)
    return client.ask("FT._LIST"), client.ask("DBSIZE")


@pytest.mark.parametrize("use", ["FT.SEARCH i *", "HSET d:{a} n 1", "FT.INFO i", "FT.ALIASUPDATE a i"])
def test_it_lives_as_long_as_any_member_uses_it(cluster, use):
    for _ in range(4):
        assert state_after(cluster, 4900) == ALIVE
        cluster.connect(at=2).ask(use)
    assert state_after(cluster, 12_000) == EXPIRED
    assert not cluster.replicas[1].machine.keyspace.databases[0].catalog.entries
    assert not any(replica.machine.keyspace.watches.count for replica in cluster.replicas.values())


def test_it_expires_in_the_database_that_it_was_swapped_into(make_cluster):
    cluster = filled(make_cluster())
    assert state_after(cluster, 7000) == ALIVE
    client = cluster.connect()
    assert client.pipeline("SWAPDB 0 1", "HSET d:{a} n 1", "SELECT 1") == [OK, 1, OK]
    assert state_after(cluster, 12_000) == ([], 1)
    assert client.ask("DBSIZE") == 2


def test_a_permanent_index_with_the_same_name_stays(cluster):
    assert state_after(cluster, 7000) == ALIVE
    for line in ("FT.DROPINDEX i", PERMANENT):
        assert cluster.connect().ask(line) == OK
    assert state_after(cluster, 12_000) == ALIVE


def test_a_key_that_is_written_when_the_index_is_gone_stays(cluster, monkeypatch):
    find_matches = expiry.find_matches

    def slowly(client, *arguments):
        end_ms = client.now_ms + 200
        while client.now_ms < end_ms:
            yield PAUSE
        return (yield from find_matches(client, *arguments))

    monkeypatch.setattr(expiry, "find_matches", slowly)
    monkeypatch.setattr(expiry, "KEYS_PER_BATCH", 1)
    client = cluster.connect()
    cluster.advance(7000, 100)
    while client.ask("FT._LIST"):
        cluster.advance(50, 50)
    assert client.pipeline("DBSIZE", "HSET d:new n 1") == [2, 1]
    assert state_after(cluster, 2000) == ([], 3)


def test_another_member_finishes_the_deletion(make_cluster, monkeypatch):
    monkeypatch.setattr(expiry, "KEYS_PER_BATCH", 1)
    monkeypatch.setattr(expiry, "TAKEOVER_MS", 8000)
    searching, find_matches = [], expiry.find_matches

    def stop_after_one_batch(client, *arguments):
        searching.append(client._host.member_id)
        if searching.count(searching[0]) > 1 and searching[-1] == searching[0]:
            yield Await(lambda _resume: None)
        return (yield from find_matches(client, *arguments))

    monkeypatch.setattr(expiry, "find_matches", stop_after_one_batch)
    cluster = filled(make_cluster(voters=3))
    assert state_after(cluster, 12_000) == ([b"i"], 3)
    cluster.connect(at=2).ask("FT.SEARCH i *")
    assert state_after(cluster, 12_000) == EXPIRED


@pytest.mark.parametrize(("rules", "may"), [("~d:*", True), ("%R~*", False), ("~* -unlink", False)])
def test_its_creator_must_be_allowed_to_delete_its_keys(make_cluster, rules, may):
    client = make_cluster().connect()
    assert client.pipeline(f"ACL SETUSER ann on nopass +@all -@dangerous {rules}", "AUTH ann any") == [OK, OK]
    reply = client.ask(CREATE)
    assert reply == OK if may else reply.text.startswith("NOPERM")


@pytest.mark.long
@pytest.mark.parametrize("creation", [[CREATE], [PERMANENT], ["FLUSHDB", PERMANENT]])
def test_a_paused_member_deletes_no_documents_of_a_new_index(cluster, monkeypatch, creation):
    paused: list[Callable[[None], None]] = []
    replace_mark = expiry.IndexExpiry._replace_mark

    def pause_before_deleting(self, client, old, state):
        mark = yield from replace_mark(self, client, old, state)
        if state == expiry.EXPIRED and not paused:
            yield Await(paused.append)
        return mark

    monkeypatch.setattr(expiry.IndexExpiry, "_replace_mark", pause_before_deleting)
    monkeypatch.setattr(expiry, "TAKEOVER_MS", 8000)
    client = cluster.connect()
    assert client.ask("FT.ALIASADD alias i") == OK
    assert state_after(cluster, 12_000) == ALIVE
    named = ["FT.SEARCH i *", "FT.INFO alias", "FT.ALIASADD b i", "FT.DROPINDEX i", "FT.ALTER i SCHEMA ADD t TAG"]
    for line in (*named, CREATE):
        assert client.ask(line).text.startswith("TRYAGAIN The index has expired"), line
    cluster.open(2)
    assert state_after(cluster, 12_000) == EXPIRED
    assert client.pipeline(*creation, "HSET d:{a} n 7", "HSET d:{b} n 8")[-3] == OK
    assert client.ask("FT.INFO alias").text == "Unknown index name"
    [resume] = paused
    resume(None)
    cluster.advance(1000, 100)
    assert client.ask("FT.SEARCH i *")[0] == 2
    assert not any(replica.machine.keyspace.watches.count for replica in cluster.replicas.values())


@pytest.mark.long
def test_a_member_reports_a_use_while_it_deletes_many_other_indexes(make_cluster, monkeypatch):
    find_matches = expiry.find_matches

    def slow_at_member_1(client, index, *arguments):
        if index.name == b"i":
            return (yield from find_matches(client, index, *arguments))
        end_ms = client.now_ms + 600
        while client._host.member_id == 1 and client.now_ms < end_ms:
            yield PAUSE
        raise raftkv.Refused("TRYAGAIN")

    monkeypatch.setattr(expiry, "find_matches", slow_at_member_1)
    cluster = filled(make_cluster(voters=3))
    assert state_after(cluster, 100, at=2) == ALIVE
    client = cluster.connect(at=1)
    for number in range(30):
        assert client.ask(f"FT.CREATE idle{number} PREFIX 1 x: TEMPORARY 1 SCHEMA n NUMERIC") == OK
    for _ in range(20):
        cluster.advance(1000, 100)
        assert client.ask("FT.SEARCH i * LIMIT 0 0") == [2]


@pytest.mark.long
def test_a_command_counts_as_a_use_even_if_it_reaches_no_view(cluster):
    client = cluster.connect(at=2)
    _, cursor = client.ask("FT.AGGREGATE i * WITHCURSOR COUNT 1")
    assert state_after(cluster, 7000) == ALIVE
    assert client.ask(f"FT.CURSOR DEL i {cursor}") == OK
    assert state_after(cluster, 7000) == ALIVE
    assert state_after(cluster, 5000) == EXPIRED

"""Clients of a cluster with several groups. Members 1 to 3 are group 1, and 4 to 6 group 2, which has database 1."""

import pytest

from raftkv.commands.command import WRITE
from raftkv.commands.replies import NULL_ARRAY, OK, Push, Simple
from raftkv.replica.events import MembersChanged
from raftkv.replica.request import INTERNAL, ErrorResponder, Request
from tests.support.replies import says
from tests.support.two_groups import EVERYWHERE
from tests.support.two_groups import groups as groups

QUEUED = Simple("QUEUED")
LIBRARY = b"#!lua name=lib\nredis.register_function('put', function(keys) return redis.call('INCR', keys[1]) end)"


# ---- commands


@pytest.mark.long
@EVERYWHERE
def test_every_member_serves_every_database(groups, at) -> None:
    for db in (0, 1):
        client = groups.connect(at=at, db=db)
        assert client.pipeline(f"SET k{db} 1", f"INCR k{db}", "DBSIZE") == [OK, 2, 1]
        assert [client.ask(f"{read} k{db}") for read in ("GET", "DIRTYGET")] == [b"2", b"2"]
        assert client.ask(f"DIRTYGET k{db} MAXLAG 1000") == b"2"
    assert [groups.keys_at(member, db) for member in (3, 6) for db in (0, 1)] == [[b"k0"], [], [], [b"k1"]]


def test_clients_of_two_groups_share_a_pass(groups) -> None:
    clients = [groups.connect(at=2, db=db) for db in (0, 1, 0, 1, 2)]
    for client in clients:
        client.post([b"INCR", b"n"])
    groups.run()
    assert sorted(client.receive() for client in clients) == [1, 1, 1, 2, 2]


def test_a_pipeline_keeps_its_order(groups) -> None:
    client = groups.connect(at=1, db=1)
    groups.cut_off = {5, 6}
    client.send([b"SET", b"job", b"1"], [b"SELECT", b"0"], [b"RPUSH", b"queue", b"job"], [b"SELECT", b"1"], [b"DBSIZE"])
    groups.advance(100)
    assert groups.keys_at(1, 0) == []
    groups.cut_off = set()
    assert [client.wait() for _ in range(5)] == [OK, OK, 1, OK, 1]


@pytest.mark.long
@EVERYWHERE
def test_transactions(groups, at) -> None:
    client, other = groups.connect(at=at, db=1), groups.connect(at=3, db=1)
    assert client.pipeline("WATCH k", "MULTI", "INCR k", "PING", "EXEC")[-1] == [1, Simple("PONG")]
    assert [client.ask("WATCH k"), other.ask("INCR k")] == [OK, 2]
    assert client.pipeline("MULTI", "INCR k", "EXEC")[-1] == NULL_ARRAY


@pytest.mark.long
@pytest.mark.parametrize(
    "lines",
    [
        ["MOVE k 0"],
        ["COPY k other DB 0"],
        ["SWAPDB 0 1"],
        ["SWAPDB 1 0"],
        ["EVAL redis.call('SELECT',0);redis.call('SET','k',1) 0"],
        ["EVAL_RO redis.call('SELECT',0) 0"],
        ["EVAL redis.call('FLUSHALL') 0"],
        ["MULTI", "DEL k", "SELECT 0", "SET k 1", "EXEC"],
        ["MULTI", "FLUSHALL", "EXEC"],
        ["WATCH k", "SELECT 0", "MULTI", "SET k 1", "EXEC"],
    ],
    ids=" ".join,
)
def test_two_groups_at_once_are_refused(groups, lines) -> None:
    client = groups.connect(at=2, db=1)
    assert client.ask("SET k 1") == OK
    assert says(client.pipeline(*lines)[-1], "groups 1 and 2")
    assert [groups.keys_at(member, db) for member in (1, 4) for db in (0, 1)] == [[], [], [], [b"k"]]


def test_two_databases_of_one_group_work_together(groups) -> None:
    client = groups.connect(at=2, db=2)
    assert client.pipeline("SET k 1", "MOVE k 3", "SELECT 1", "SWAPDB 3 4") == [OK, 1, OK, OK]
    assert groups.keys_at(1, 4) == [b"k"]


@pytest.mark.long
@EVERYWHERE
def test_flushall_reaches_all_groups(groups, at) -> None:
    client = groups.connect(at=at, db=1)
    assert client.pipeline("SET a 1", "SELECT 0", "SET b 1", "FLUSHALL", "SET c 1")[3:] == [OK, OK]
    assert (groups.keys_at(1, 0), groups.keys_at(4, 1)) == ([b"c"], [])
    assert says(client.ask("FLUSHALL wrong"), "syntax")


@pytest.mark.long
@pytest.mark.parametrize("at", [1, 2])
def test_flushall_reaches_all_groups_from_a_member_that_has_not_heard_of_them(groups, at) -> None:
    """After a restart, a member of group 1 knows of no other group until it has applied enough of its log."""
    assert groups.connect(at=3, db=1).pipeline("SET a 1", "SELECT 0", "SET b 1") == [OK] * 3
    ends = []
    groups.replicas[at].submit(Request(WRITE, [[b"FLUSHALL"]], {}, 8, ErrorResponder(ends.append), INTERNAL))
    groups.advance(100)
    assert (ends, groups.keys_at(1, 0), groups.keys_at(4, 1)) == ([None], [], [])


@pytest.mark.long
@EVERYWHERE
def test_scripts_and_functions_are_loaded_once(groups, at) -> None:
    client = groups.connect(at=at)
    sha = client.ask("SCRIPT LOAD return(7)").decode()
    client.send([b"FUNCTION", b"LOAD", LIBRARY], [b"SELECT", b"1"], [b"FCALL", b"put", b"1", b"n"])
    assert [client.wait() for _ in range(3)] == [b"lib", OK, 1]
    assert client.pipeline(f"EVALSHA {sha} 0", f"SCRIPT EXISTS {sha} {'0' * 40}") == [7, [1, 0]]
    assert client.pipeline("SCRIPT FLUSH", "FUNCTION DELETE lib", "SELECT 0") == [OK] * 3
    assert says(client.ask(f"EVALSHA {sha} 0"), "NOSCRIPT")
    assert says(groups.connect(at=6, db=1).ask("FCALL put 1 n"), "not found")


@pytest.mark.long
@EVERYWHERE
def test_all_shards_have_the_libraries_of_a_transaction_when_it_is_answered(groups, at) -> None:
    client = groups.connect(at=at)
    for change, count in (([b"LOAD", LIBRARY], 1), ([b"DELETE", b"lib"], 0)):
        client.send([b"MULTI"], [b"FUNCTION", *change])
        assert [client.wait(), client.wait()] == [OK, QUEUED]
        client.post([b"EXEC"])
        end_ms = groups.now_ms + 10_000
        while client.is_silent and groups.now_ms < end_ms:
            groups.now_ms += 1
            groups.step()
        assert client.receive() == [b"lib" if count else OK]
        assert {len(each.machine.keyspace.scripts.libraries) for each in groups.replicas.values()} == {count}


@pytest.mark.long
def test_script_exists_tells_whether_evalsha_would_find_it(groups) -> None:
    client = groups.connect(at=1, db=1)
    assert client.ask("EVAL return(7) 0") == 7
    [sha] = groups.replicas[4].machine.keyspace.scripts.evaled
    line = f"SCRIPT EXISTS {sha.decode()}"
    assert client.pipeline(line, "SELECT 0", line) == [[1], OK, [1]]


@pytest.mark.long
def test_long_reads_are_spread_over_rounds(groups) -> None:
    client = groups.connect(at=1, db=1)
    assert client.ask("SETRANGE big 3000000 x") == 3_000_001
    assert client.pipeline(*["BITCOUNT big"] * 200) == [4] * 200


# ---- what all groups share


@pytest.mark.long
@EVERYWHERE
def test_settings_and_users_are_set_once(groups, at) -> None:
    client, others = groups.connect(at=at, db=1), [groups.connect(at=member, db=1) for member in (3, 6)]
    assert client.ask("CONFIG SET maxmemory-policy allkeys-lru hash-max-listpack-entries 7") == OK
    assert client.ask("ACL SETUSER ann on >secret ~a* +@all") == OK
    for other in others:
        assert other.ask("CONFIG GET maxmemory-policy")[1] == b"allkeys-lru"
        assert other.ask("CONFIG GET hash-max-listpack-entries")[1] == b"7"
        assert other.pipeline("AUTH ann secret", "SET a 1") == [OK, OK]
        assert says(other.ask("SET b 1"), "NOPERM")
        assert says(other.ask("EVAL redis.call('SET','b',1) 0"), "can't access")


@pytest.mark.long
def test_a_group_with_old_users_gets_nothing_through(groups) -> None:
    admin, ann = groups.connect(at=1, db=1), groups.connect(at=4)
    assert [admin.ask("ACL SETUSER ann on >secret ~* +@all"), ann.ask("AUTH ann secret")] == [OK, OK]
    groups.kill(5, 6)
    groups.advance(2000)
    assert says(admin.ask("ACL SETUSER ann -set"), "group 2 has not confirmed")
    assert says(ann.ask("SET k 1"), "not carried out")
    assert groups.keys_at(1, 0) == []


def test_a_new_group_gets_what_was_shared_before(make_cluster) -> None:
    cluster = make_cluster(voters=1)
    client = cluster.connect()
    assert client.call(b"FUNCTION", b"LOAD", LIBRARY) == b"lib"
    sha, session = client.ask("SCRIPT LOAD return(7)").decode(), client.ask("RAFT.SESSION OPEN")
    assert client.ask("ACL SETUSER ann on >secret ~* +@all") == OK
    cluster.add_group(2, [2])
    assert client.ask("RAFT.GROUP MOVE 1 2") == OK
    lines = ("AUTH ann secret", "FCALL put 1 n", f"EVALSHA {sha} 0", f"RAFT.ONCE {session} 1 INCR n")
    assert cluster.connect(at=2, db=1).pipeline(*lines) == [OK, 1, 7, 2]


# ---- waiting, messages and caches


@pytest.mark.long
@EVERYWHERE
def test_a_waiting_client_is_served(groups, at) -> None:
    client = groups.connect(at=at, db=1)
    client.send([b"BLPOP", b"q", b"0"])
    groups.advance(2000)
    assert client.is_silent
    assert groups.connect(at=3, db=1).ask("RPUSH q job") == 1
    assert client.wait() == [b"q", b"job"]
    assert client.ask("BLPOP q 0.1") == NULL_ARRAY
    assert says(client.pipeline("SET q 1", "BLPOP q 0")[1], "WRONGTYPE")


@pytest.mark.long
@EVERYWHERE
def test_a_waiting_read_gets_only_new_entries(groups, at) -> None:
    client, writer = groups.connect(at=at, db=1), groups.connect(at=3, db=1)
    assert writer.ask("XADD s 1-1 f old") == b"1-1"
    client.send(b"XREAD BLOCK 0 STREAMS other s $ $".split())
    groups.advance(100)
    assert writer.ask("XADD s 2-1 f new") == b"2-1"
    assert client.wait() == [[b"s", [[b"2-1", [b"f", b"new"]]]]]
    assert client.ask("XREAD BLOCK 50 STREAMS s $") == NULL_ARRAY


@pytest.mark.long
@EVERYWHERE
def test_messages_and_notifications_arrive_once(groups, at) -> None:
    client, listener = groups.connect(at=3, db=1), groups.connect(at=at, db=1)
    groups.open(1), groups.open(4)
    assert client.ask("CONFIG SET notify-keyspace-events K$") == OK
    assert listener.ask("PSUBSCRIBE *")[2] == 1
    client.pipeline("SET k 1", "EVAL redis.call('PUBLISH','news','script') 0", "PUBLISH news plain")
    groups.advance(100)
    heard = sorted(listener.receive()[2:] for _ in range(3))
    assert heard == [[b"__keyspace@1__:k", b"set"], [b"news", b"plain"], [b"news", b"script"]]
    assert listener.is_silent


@pytest.mark.parametrize("mode", ["", " BCAST"])
def test_caches_hear_of_changes_and_of_a_failover(groups, mode) -> None:
    client, writer = groups.connect(at=2, db=1, resp3=True), groups.connect(at=5, db=1)
    assert client.pipeline("CLIENT TRACKING on" + mode, "GET k") == [OK, None]
    assert writer.ask("SET k 1") == OK
    assert client.wait() == Push([b"invalidate", [b"k"]])
    groups.kill(4)
    assert client.wait() == Push([b"invalidate", None])
    assert [client.ask("GET k"), writer.ask("SET k 2")] == [b"1", OK]
    assert client.wait() == Push([b"invalidate", [b"k"]])


def test_each_group_has_a_stream_of_its_changes(groups) -> None:
    client = groups.connect(at=2, db=1)
    client.send([b"CONFIG", b"SET", b"notify-stream", b"changes *"])
    assert [client.wait(), *client.pipeline("SET k 1", "FLUSHDB")] == [OK] * 3
    assert [fields[1] for _, fields in client.ask("XRANGE changes - +")] == [b"set", b"flushdb"]
    assert client.pipeline("SELECT 0", "SET j 1", "XLEN changes") == [OK, OK, 1]


# ---- sessions


@pytest.mark.long
@EVERYWHERE
def test_a_session_works_in_all_groups(groups, at) -> None:
    client = groups.connect(at=at, db=1)
    session = client.ask("RAFT.SESSION OPEN TTL 3000")
    for seq in range(1, 12):
        assert client.pipeline(*[f"RAFT.ONCE {session} {seq} INCR n"] * 2) == [seq, seq]
        groups.advance(500)
    assert client.pipeline("SELECT 0", f"RAFT.ONCE {session} 12 INCR n", f"RAFT.SESSION CLOSE {session}") == [
        OK,
        1,
        OK,
    ]
    assert says(client.pipeline("SELECT 1", f"RAFT.ONCE {session} 13 INCR n")[1], "NOSESSION")


def test_a_numbered_command_waits_in_another_group(groups) -> None:
    client = groups.connect(at=2, db=1)
    line = f"RAFT.ONCE {client.ask('RAFT.SESSION OPEN')} 1 BLPOP q 0"
    client.send(line.encode().split())
    assert groups.connect(at=1, db=1).ask("RPUSH q a b") == 2
    assert [client.wait(), client.ask(line), client.ask("LLEN q")] == [[b"q", b"a"], [b"q", b"a"], 1]


def test_a_numbered_command_reports_a_wrong_type_in_another_group(groups) -> None:
    client = groups.connect(at=2, db=1)
    session, _ = client.pipeline("RAFT.SESSION OPEN", "SET q text")
    assert says(client.ask(f"RAFT.ONCE {session} 1 BLPOP none q 1"), "WRONGTYPE")


# ---- failures


@pytest.mark.long
@pytest.mark.parametrize("steps", range(8))
def test_a_failover_neither_loses_nor_repeats(groups, steps) -> None:
    waiter, client = groups.connect(at=1, db=1), groups.connect(at=2, db=1)
    waiter.send([b"BLPOP", b"q", b"0"])
    client.post([b"RPUSH", b"q", b"job"], [b"INCR", b"n"])
    for _ in range(steps):
        groups.step()
    groups.kill(4)
    assert [client.wait(), client.wait(), waiter.wait()] == [1, 1, [b"q", b"job"]]
    assert client.pipeline("GET n", "LLEN q") == [b"1", 0]


@pytest.mark.long
@pytest.mark.parametrize(("down", "db", "at"), [((4, 5), 1, 1), ((5, 6), 1, 4), ((1, 2), 0, 5), ((1, 2), 0, 3)])
def test_a_group_without_a_majority_harms_only_its_keys(groups, down, db, at) -> None:
    harmed, other = groups.connect(at=at, db=db), groups.connect(at=at, db=1 - db)
    groups.kill(*down)
    groups.advance(5000)
    for line in ("SET k 1", "GET k", "BLPOP q 0", "XREAD BLOCK 0 STREAMS s $", "FLUSHALL"):
        assert says(harmed.ask(line), "CLUSTERDOWN", "not carried out", f"(group {db + 1})")
    other.send([b"INCR", b"n"], [b"SCRIPT", b"LOAD", b"return 1"], [b"RAFT.SESSION", b"OPEN"])
    assert [type(other.wait(50)) for _ in range(3)] == [int, bytes, int]
    groups.revive(*down)
    assert harmed.ask("INCR k") == 1


def test_a_snapshot_has_the_groups(groups) -> None:
    groups.does_jobs = True
    for member in (1, 4):
        assert groups.connect(at=member).ask("SAVE") == OK
    groups.kill(1, 4)
    groups.revive(1, 4)
    assert says(groups.connect(at=4, db=1).pipeline("SET k 1", "MOVE k 0")[1], "groups 1 and 2")
    for first, second in ((1, 2), (4, 5)):
        assert groups.replicas[first].system_machine.digest() == groups.replicas[second].system_machine.digest()
        assert groups.replicas[first].machine.state_hash() == groups.replicas[second].machine.state_hash()


# ---- moves


@pytest.mark.long
@EVERYWHERE
def test_a_group_is_removed_when_its_databases_have_moved(groups, at) -> None:
    client = groups.connect(at=at, db=1)
    assert client.ask("SET k 1") == OK
    assert says(client.ask("RAFT.GROUP REMOVE 2"), "1 database (1)")
    assert client.pipeline("RAFT.GROUP MOVE 1 2", "RAFT.GROUP MOVE 1 1", "SET j 1") == [OK, OK, OK]
    assert (groups.keys_at(1, 1), groups.keys_at(4, 1)) == ([b"j", b"k"], [])
    assert client.ask("RAFT.GROUP REMOVE 2") == OK
    assert says(groups.connect().ask("RAFT.GROUP MOVE 2 2"), "no group 2")
    assert says(groups.connect().ask("RAFT.GROUP ADD 2 other 9 127.0.0.1:1"), "never used again")


@pytest.mark.long
@EVERYWHERE
def test_clients_follow_a_move(groups, at) -> None:
    popper, reader, watcher, client = (groups.connect(at=at, db=1) for _ in range(4))
    session = client.ask("RAFT.SESSION OPEN")
    assert client.pipeline("RPUSH l x", f"RAFT.ONCE {session} 1 LPOP l") == [1, b"x"]
    popper.send([b"BLPOP", b"q", b"0"])
    reader.send(b"XREAD BLOCK 0 STREAMS s $".split())
    assert [watcher.ask("WATCH k"), client.ask("RAFT.GROUP MOVE 1 1")] == [OK, OK]
    assert client.pipeline("SET k 1", "WATCH k", "RPUSH q job", "XADD s 1-1 f v") == [OK, OK, 1, b"1-1"]
    assert [popper.wait(), reader.wait()] == [[b"q", b"job"], [[b"s", [[b"1-1", [b"f", b"v"]]]]]]
    assert watcher.pipeline("MULTI", "SET k 2", "EXEC")[-1] == NULL_ARRAY
    assert client.ask(f"RAFT.ONCE {session} 1 LPOP l") == b"x"


@pytest.mark.long
@pytest.mark.parametrize(
    ("line", "text"),
    [
        ("REMOVE 1", "cannot be removed"),
        ("REMOVE 3", "no group 3"),
        ("MOVE 16 2", "out of range"),
        ("MOVE -1 2", "not an integer"),
        ("MOVE 0 99999999999999999999", "not an integer"),
        ("MOVE 0 2 SLOTS", "syntax"),
        ("MOVE 0 2 SLOTS 1", "syntax"),
        ("MOVE 0 2 FORCE SLOTS 1 2", "syntax"),
        ("MOVE 0 2 SLOTS 2 1", "first and last slot"),
        ("MOVE 0 2 SLOTS 0 16384", "first and last slot"),
        ("MOVE 0 2 SLOTS 5 9 0 5", "overlap"),
        ("ADD 2 other 9 127.0.0.1:1", "exists already"),
        ("ADD 3 other 5 127.0.0.1:1", "member 5 is in group 2"),
        ("ADD 1001 other 9 127.0.0.1:1", "from 2 to 1000"),
        ("ADD 3 other 9 nowhere", "invalid address"),
    ],
)
def test_wrong_changes_are_refused(groups, line, text) -> None:
    assert says(groups.connect(at=5).ask(f"RAFT.GROUP {line}"), text)


def test_an_operator_reaches_a_member_of_any_group(groups) -> None:
    client = groups.connect(at=2)
    assert client.ask("RAFT.TRANSFER_LEADER 6") == OK
    assert groups.replicas[6].leads
    assert says(client.ask("RAFT.NODE ADD 5 127.0.0.1:1"), "member 5 is in group 2")
    assert client.ask("RAFT.NODE REMOVE 5") == OK
    groups.advance(1000)
    assert [*groups.replicas[1].groups.addresses] == [4, 6]


def test_the_last_group_tells_where_its_stream_has_stayed(groups) -> None:
    client = groups.connect(resp3=True)
    client.send([b"CONFIG", b"SET", b"notify-stream", b"changes *"])
    assert client.wait() == OK
    changes = ("MOVE 0 2", "MOVE 0 1", "MOVE 1 1", "REMOVE 2")
    assert [client.ask(f"RAFT.GROUP {line}") for line in changes] == [OK] * 4
    assert client.ask("RAFT.STATUS")[b"stream_db"] == 2


def test_a_stream_that_is_not_in_use_returns_with_database_0(groups) -> None:
    client = groups.connect()
    assert client.pipeline("RAFT.GROUP MOVE 0 2 SLOTS 0 99", "RAFT.GROUP MOVE 0 1") == [OK, OK]
    client.send([b"CONFIG", b"SET", b"notify-stream", b"changes *"])
    assert client.wait() == OK
    assert client.pipeline("SET k v", "XLEN changes") == [OK, 1]


def test_a_change_of_the_voters_alone_is_an_event(make_cluster) -> None:
    cluster, seen = make_cluster(voters=3), []
    cluster.frontend._handlers[MembersChanged].append(seen.append)
    assert cluster.connect().ask("RAFT.NODE DEMOTE 3") == OK
    assert seen


def test_one_group_has_no_routing(make_cluster) -> None:
    cluster = make_cluster()
    client = cluster.connect()
    assert client.pipeline("RAFT.GROUP MOVE 1 1", "RAFT.GROUP LIST")[0] == OK
    assert says(client.ask("RAFT.GROUP MOVE 1 2"), "no group 2")
    assert cluster.replicas[1].groups.routing is None
    assert b"groups" not in client.ask("RAFT.STATUS")

"""Prefix placement. Each of the groups 1 to 3 has one member, with the group's number."""

import pytest

from raftkv.archive.replay import NEVER
from raftkv.commands.replies import OK
from raftkv.commands.slots import PREFIXES_MAX
from raftkv.replica.events import MoveChanged
from tests.sharding.test_lost_groups import HALF, assert_serves, lose, run, table
from tests.sharding.test_lost_keys import partial_backup, restore, restorer, values_of
from tests.sharding.test_moments import Recording
from tests.sharding.test_moves import TINY, begin, limit, step_until
from tests.support.archives import values_in
from tests.support.replies import says
from tests.web.test_metrics import samples_of

pytestmark = pytest.mark.slow

KEYS = sorted(prefix + tag for prefix in (b"", b"cache:", b"cache:pin:", b"q:") for tag in (b"{a}", b"{b}"))
"""The slot of {a} is in HALF, and that of {b} is not."""

CALL = "EVAL return(redis.call(unpack(ARGV)))"


def move(cluster, rest):
    return run(cluster, f"RAFT.GROUP MOVE 0 {rest}")


@pytest.fixture
def cluster(make_cluster):
    cluster = make_cluster()
    cluster.add_group(2, [2])
    cluster.add_group(3, [3])
    limit(cluster, TINY)
    cluster.connect().pipeline(*(f"SET {key.decode()} 1" for key in KEYS))
    for rest in (f"2 PREFIX cache: {HALF}", "1 PREFIX cache:pin:", "3 prefix q:"):
        assert move(cluster, rest) == OK
    return cluster


def test_the_longest_prefix_decides_until_a_move_merges_all(cluster):
    assert [cluster.keys_at(member, 0) for member in (2, 3)] == [[b"cache:{a}"], [b"q:{a}", b"q:{b}"]]
    assert move(cluster, f"3 {HALF}") == OK
    assert cluster.keys_at(3, 0) == [b"q:{a}", b"q:{b}", b"{a}"]
    assert_serves(cluster, KEYS, 1, 2, 3)
    assert move(cluster, "2") == OK
    assert (table(cluster, 1).owner_of(0).group, cluster.keys_at(2, 0)) == (2, KEYS)


@pytest.mark.long
def test_a_group_is_removed_only_after_its_prefixes_have_left(cluster):
    assert says(run(cluster, "RAFT.GROUP REMOVE 3"), "--prefix")
    assert [move(cluster, "2 PREFIX q:"), run(cluster, "RAFT.GROUP REMOVE 3")] == [OK, OK]
    assert_serves(cluster, KEYS, 1, 2)


def test_bad_prefixes_move_nothing(cluster):
    client, before = cluster.connect(), table(cluster, 1)
    for options, said in {
        b"PREFIX": "syntax",
        b"PREFIX a PREFIX b": "syntax",
        b"FORCE PREFIX a": "syntax",
        b"PREFIX a*": "not a pattern",
        b"PREFIX \xff": "printable",
        b"PREFIX \x1b": "printable",
        b"PREFIX " + b"a" * 257: "256 bytes",
    }.items():
        client.send([b"RAFT.GROUP", b"MOVE", b"0", b"2", *options.split()])
        assert says(client.wait(), said)
    assert table(cluster, 1) == before


@pytest.mark.long
def test_the_number_of_prefixes_is_limited(cluster):
    for number in range(PREFIXES_MAX - 3):
        assert move(cluster, f"2 PREFIX {number}: SLOTS 0 0") == OK
    assert says(move(cluster, "2 PREFIX new:"), "at most 64 prefixes")
    assert [move(cluster, each) for each in ("2 PREFIX q:", "1 PREFIX q:", "2 PREFIX new:")] == [OK] * 3


def test_a_large_whole_prefix_needs_force(cluster):
    cluster.connect().pipeline(*(f"SET q:{number} 1" for number in range(TINY.slot_keys_max)))
    assert says(move(cluster, "2 PREFIX q:"), "prefix 'q:'", "22 keys", "FORCE")
    assert move(cluster, "2 PREFIX q: FORCE") == OK


def test_scripts_and_patterns_reach_their_whole_prefix_and_nothing_else(cluster):
    assert [run(cluster, f"RPUSH {key} {{a}} {{b}}") for key in ("q:l", "l")] == [2, 2]
    for line, reply in {
        f"{CALL} 0 MGET {{a}} {{b}}": [b"1", b"1"],
        f"{CALL} 2 q:x q:y MGET q:{{a}} q:{{b}}": [b"1", b"1"],
        f"{CALL} 1 cache:{{a}}x GET cache:{{a}}": b"1",
        f"{CALL} 1 q:x KEYS q:?a*": [b"q:{a}"],
        f"{CALL} 0 KEYS l*": [b"l"],
        f"{CALL} 1 q:x SCAN 0 MATCH q:l* COUNT 1000": [b"0", [b"q:l"]],
        f"{CALL} 1 q:x SORT q:l BY q:* GET q:*": [b"1", b"1"],
        "SORT q:l BY q:* GET q:* STORE q:sorted": 2,
    }.items():
        assert run(cluster, line, at=2) == reply, line
    for rest in ("0 GET q:{a}", "0 GET cache:{b}", "1 q:{a} GET {a}", "1 cache:{b} GET {b}", "2 q:x x GET q:{a}"):
        assert says(run(cluster, f"{CALL} {rest}"), "CROSSSLOT", "undeclared key"), rest
    for rest in ("0 KEYS *", "0 KEYS ca*", "0 KEYS \\q:*", "1 q:x KEYS q*", "0 SCAN 0 MATCH l* MATCH *", "0 DBSIZE"):
        assert says(run(cluster, f"{CALL} {rest}"), "is spread"), rest
    for line in ("SORT l BY *", "SORT l ALPHA GET q:*", "SORT q:l BY cache:*"):
        assert says(run(cluster, line), "CROSSSLOT"), line


@pytest.mark.long
def test_undeclared_keys_work_beside_commands_across_groups(cluster):
    client, script = cluster.connect(at=2), f"{CALL} 1 q:x INCR q:n"
    assert client.pipeline("MULTI", script, f"{CALL} 0 INCR n", "INCR cache:{a}", "EXEC")[-1] == [1, 1, 2]
    assert client.pipeline(*[script, "RENAME q:n n", "INCR cache:{a}"] * 2) == [2, OK, 3, 1, OK, 4]


@pytest.mark.long
def test_status_metrics_and_events_name_the_prefix(cluster):
    assert cluster.events[1][-1] == MoveChanged(0, 1, 3, 16384, has_ended=True, prefix="q:")
    begin(cluster, 'RAFT.GROUP MOVE 0 2 PREFIX "x')
    step_until(cluster, lambda: table(cluster, 1).move)
    cluster.kill(2)
    samples = samples_of(cluster)
    assert samples['raftkv_database_slots{group="1",db="db0",prefix="cache:"}'] == "8192"
    assert samples[r'raftkv_database_moving{group="1",db="db0",prefix="\"x",from="1",to="2"}'] == "1"
    assert cluster.connect(resp3=True).ask("RAFT.STATUS")[b"moving"][b"prefix"] == b'"x'


# ---- backups and lost groups


@pytest.mark.long
def test_every_moment_of_a_move_restores_all_keys(cluster, tmp_path):
    recording = Recording(cluster, tmp_path, (1, 2, 3))
    assert [move(cluster, "2 PREFIX cache:"), move(cluster, "1 PREFIX q:")] == [OK, OK]
    for name in recording.finish():
        assert sorted(values_in(tmp_path, name)) == KEYS, name


@pytest.mark.long
@pytest.mark.parametrize(("prefix", "source"), [("q:", 3), ("cache:", 1)])
def test_a_portion_on_its_way_to_a_lost_group_survives(cluster, tmp_path, prefix, source):
    recording, held = Recording(cluster, tmp_path / "archive", (1, 2, 3)), cluster.keys_at(source, 0)
    begin(cluster, f"RAFT.GROUP MOVE 0 2 PREFIX {prefix}")
    step_until(cluster, lambda: table(cluster, source).given)
    cluster.kill(2)
    recording.finish()
    survivors = {1: NEVER, 3: NEVER}
    assert {*KEYS} - {*values_in(partial_backup(recording, survivors))} == {b"cache:{a}"}
    assert sorted(values_in(partial_backup(recording, survivors, restorer(recording)))) == KEYS
    lose(cluster, 2)
    cluster.advance(500)
    assert cluster.keys_at(source, 0) == held
    assert [*values_of(restore(recording, 2))] == [b"cache:{a}"]

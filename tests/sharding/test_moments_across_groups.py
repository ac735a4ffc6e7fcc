"""Restores, backups and the history of transactions across groups. The cluster is that of `test_across_groups.py`: the
keys b, c and a are in groups 1, 2 and 3."""

import re
import shutil
from pathlib import Path

import pytest

from raftkv.archive.merging import snapshot_at
from raftkv.archive.take_back import Wanted
from raftkv.cli.archive import machine_maker
from raftkv.cli.history import show_history
from raftkv.cli.past import state_at
from raftkv.cli.source import Source
from raftkv.commands.replies import NULL_ARRAY, OK
from raftkv.errors import InvalidRequest
from raftkv.sharding.state import shard_state
from raftkv.sharding.table import GroupMembers
from raftkv.sharding.transactions.entries import Commit, DecideRound, TransactionTable
from raftkv.sharding.transactions.unbatched.entries import Decide
from raftkv.storage.fetcher import Fetcher
from raftkv.storage.files import Files
from tests.cli.test_archive import source
from tests.cli.test_archive_groups import state
from tests.sharding.test_across_groups import assert_all_over
from tests.sharding.test_across_groups import gate as gate
from tests.sharding.test_across_groups import protocol as protocol
from tests.sharding.test_across_groups import three as three
from tests.sharding.test_moments import DEEP, Recording, entries_with

pytestmark = pytest.mark.long

MEMBERS = (2, 5, 7)
COUNT = ("MULTI", "INCR a", "INCR b", "INCR c", "EXEC")


@pytest.fixture
def client(three):
    client = three.connect(at=3)
    assert client.ask("MSET a 0 b 0 c 0") == OK
    return client


@pytest.fixture
def recording(three, client, tmp_path) -> Recording:
    return Recording(three, tmp_path, MEMBERS)


def values(replay) -> dict[str, int]:
    keyspace = replay.machine.keyspace
    assert shard_state(replay.state.system_machine).transactions == TransactionTable()
    assert not keyspace.locks
    return {key.decode(): int(value) for key, value in keyspace.databases[0].values.items()}


def all_at(number: int) -> dict[str, int]:
    return dict.fromkeys("abc", number)


def decisions(three, protocol: str) -> list[str]:
    """Return the names of the entries that decide transactions."""
    group, member, kind = (1, 2, DecideRound) if protocol == "rounds" else (3, 7, Decide)
    return [f"g{group}:{index}" for index in entries_with(three, member, kind)]


def fail(three, client, *lines: str, changed: str = "a") -> None:
    """Send a transaction that one group refuses, because its watched key has changed."""
    assert client.ask(f"WATCH {changed}") == OK
    three.connect(at=1).ask(f"INCRBY {changed} 0")
    assert client.pipeline("MULTI", *lines, "EXEC")[-1] == NULL_ARRAY


def history(directory, capsys, *keys: str) -> list[tuple[str, str]]:
    """Return the entry and the text of each line."""
    assert show_history(source(directory), keys, "", "", machine_maker("", None))
    return re.findall(r"  entry (\S+)  (.*)", capsys.readouterr().out)


# ---- restores


def test_no_cut_has_half_of_a_transaction(protocol, three, client, recording, tmp_path):
    assert client.pipeline(*COUNT)[-1] == [1] * 3
    fail(three, client, *COUNT[1:-1])
    assert client.pipeline(*COUNT)[-1] == [2] * 3
    assert_all_over(three)
    names = recording.finish()
    _, first, *_, second = decisions(three, protocol)
    seen = {name: values(state(tmp_path, name)) for name in names}
    assert {tuple(each.values()) for each in seen.values()} == {(number,) * 3 for number in range(3)}
    assert [seen[first], values(state(tmp_path, before=second)), seen[second]] == [all_at(1), all_at(1), all_at(2)]
    for name in names:
        assert len({*values(state(tmp_path, before=name)).values()}) == 1


def test_no_cut_has_a_transaction_that_its_round_has_left_out(three, client, recording, tmp_path, capsys):
    other = three.connect(at=3)
    assert [client.ask("WATCH a"), other.ask("INCRBY a 0"), other.ask("WATCH b")] == [OK, 0, OK]
    for each, lines in ((other, ("MULTI", "INCR b", "INCR c", "EXEC")), (client, ("MULTI", "DEL a b c", "EXEC"))):
        each.post(*(line.encode().split() for line in lines))
    three.run()
    assert shard_state(three.replicas[1].system_machine).transactions.left_out
    seen = [values(state(tmp_path, name)) for name in recording.finish()]
    assert {(each["a"], each["b"], each["c"]) for each in seen} == {(0, 0, 0), (0, 1, 1)}
    assert not [text for _, text in history(tmp_path, capsys, "*") if "DEL" in text]
    with pytest.raises(InvalidRequest):
        state(tmp_path, before="DEL")


@pytest.mark.parametrize(("stop", "number"), [(Decide, 0), (Commit, 1)])
def test_each_group_alone_asks_the_decider(gate, client, recording, tmp_path, capsys, stop, number):
    gate.run_until(stop, client, *COUNT)
    recording.finish()
    assert [values(state(tmp_path, group=group)) for group in (1, 2, 3)] == [{key: number} for key in "bca"]
    assert "only shard 3 knows" not in capsys.readouterr().err
    shutil.rmtree(Path(recording.archives[7].directory).parent)
    assert values(state(tmp_path, group=1)) == {"b": 0}
    assert "only shard 3 knows" in capsys.readouterr().err


def test_a_file_of_one_group_keeps_no_lock(three, gate, client, tmp_path, capsys):
    gate.run_until(Commit, client, *COUNT)
    file = Source(Recording(three, tmp_path, MEMBERS).archives[2].backups[0].path, Fetcher(), False)
    assert values(state_at(file, "", "", machine_maker("", None), group=1)) == {"b": 0}
    assert "only shard 3 knows" in capsys.readouterr().err


@pytest.mark.parametrize("stop", [Decide, Commit])
def test_a_watched_key_has_its_deadline(gate, client, recording, tmp_path, stop):
    assert client.pipeline("EXPIRE c 1000", "WATCH c") == [1, OK]
    gate.run_until(stop, client, *COUNT)
    recording.finish()
    replay = state(tmp_path)
    assert 990_000 < replay.machine.keyspace.databases[0].expires[b"c"] - replay.meta.time_ms < 1_010_000


def test_keys_that_are_not_wanted_stay_until_their_transaction_is_executed(gate, client, recording, tmp_path):
    script = "EVAL return(redis.call('SET','c',redis.call('GET','{c}x'))) 1 c"
    assert client.ask("MSET {b}x 7 {c}x 8") == OK
    gate.run_until(Commit, client, "MULTI", "RENAME {b}x b", script, "DEL a", "EXEC")
    recording.finish()
    assert values(state(tmp_path, trim=Wanted(lambda key: len(key) == 1).trim)).items() >= {("b", 7), ("c", 8)}


def test_a_decider_without_keys_is_asked(three, gate, client, recording, tmp_path):
    gate.run_until(Commit, client, *COUNT)
    three.connect(at=1).send(b"RAFT.GROUP MOVE 0 1 SLOTS 10000 16383".split())
    three.advance(300)
    recording.finish()
    assert 3 not in three.replicas[2].groups.table.owner_of(0).groups
    assert shard_state(three.replicas[2].system_machine).transactions.prepared
    assert values(state(tmp_path)) == all_at(1)


def test_a_decider_that_was_removed_is_not_asked(three, gate, client, tmp_path):
    gate.run_until(Decide, client, *COUNT)
    snapshot = snapshot_at(Files(), Recording(three, tmp_path, MEMBERS).archives[2].backups[0].path)
    assert snapshot.deciders(snapshot.table.groups) == {3: "id3"}
    assert snapshot.deciders({3: GroupMembers("id3", {})}) == {}


@pytest.mark.parametrize("short", [pytest.param(2, marks=DEEP), pytest.param(5, marks=DEEP), 7])
def test_archives_that_end_apart_are_cut_at_the_first_end(three, client, recording, tmp_path, capsys, short):
    assert client.pipeline(*COUNT)[-1] == [1] * 3
    assert_all_over(three)
    recording.write(short)
    assert client.ask("MSET {a}x 1 {a}y 1") == OK
    recording.write(*{*MEMBERS} - {short})
    assert len(values(state(tmp_path))) == (3 if short == 7 else 5)
    assert client.pipeline(*COUNT)[-1] == [2] * 3
    recording.write(*{*MEMBERS} - {short})
    assert values(state(tmp_path)) == all_at(1)
    assert "All shards are restored to this moment" in capsys.readouterr().err
    three.advance(61_000, 200)
    recording.write(*{*MEMBERS} - {short})
    with pytest.raises(InvalidRequest, match=r"later transactions across shards.* --until '(.*)' leaves") as refusal:
        state(tmp_path)
    assert values(state(tmp_path, re.findall("'(.*)'", str(refusal.value))[0])) == all_at(1)


def test_a_date_in_the_future_is_refused_also_beside_a_running_cluster(client, recording, tmp_path):
    """Each archive has the present of another instant. Here, the decision comes between them."""

    def wait(archives):
        for archive in archives:
            archive.has_present = True

    recording.write(2, 5)
    assert client.pipeline(*COUNT)[-1] == [1] * 3
    recording.write(7)
    with pytest.raises(InvalidRequest, match="archive of shard 1 ends before this moment"):
        state_at(source(tmp_path), "2200-01-01", "", machine_maker("", None), wait)


# ---- history, and moments that are commands


def test_history_has_each_branch_that_was_executed(protocol, three, client, recording, tmp_path, capsys):
    fail(three, client, "DEL a b c")
    assert client.ask("EXPIRE b 1000") == 1
    assert client.ask("WATCH b") == OK
    fail(three, client, "DEL a b c", changed="c")
    assert client.pipeline("MULTI", "EVAL_RO return(1) 1 b", "GET a", "EXEC")[-1] == [1, b"0"]
    assert client.ask("MSET a 1 b 1 c 1") == OK
    assert client.pipeline(*["INCR a", "INCR b"] * 2) == [2, 2, 3, 3]
    recording.finish()
    lines = [each for each in history(tmp_path, capsys, "*") if not re.search("INCRBY|EXPIRE", each[1])]
    assert sorted(text for _, text in lines[:3]) == [f"{key}: MSET {key} 1" for key in "abc"]
    deciding, other = "ba" if protocol == "rounds" else "ab"
    assert [text for _, text in lines[3:]] == [f"{key}: INCR {key}" for key in deciding * 2 + other * 2]
    assert [values(state(tmp_path, before=name)) for name, _ in lines] == [all_at(0)] * 3 + [all_at(1)] * 4


def test_history_does_not_blame_a_refused_transaction_in_the_same_entry(three, gate, recording, tmp_path, capsys):
    client, other = three.connect(at=7), three.connect(at=7)
    assert client.ask("WATCH a") == OK
    gate.run_until(Decide, client, *COUNT)
    other.post([b"SET", b"a", b"5"])
    gate.open()
    recording.finish()
    assert history(tmp_path, capsys, "*") == [(f"g3:{entries_with(three, 7, Decide)[-1]}", "a: SET a 5")]


def test_history_names_the_transaction_that_has_removed_many_keys(client, recording, tmp_path, capsys):
    assert client.pipeline("SET {b}x 0", "DEL a b {b}x") == [OK, 3]
    recording.finish()
    [(name, text)] = history(tmp_path, capsys)
    assert text == "removed 2 of 2 keys: DEL b {b}x"
    assert values(state(tmp_path, before=name)) == all_at(0) | {"{b}x": 0}


def test_a_command_stands_for_its_whole_transaction(protocol, three, client, recording, tmp_path):
    for line in ("DEL a b c", "DEL b", "MSET a 1 b 1 c 1", "DEL a b c", "MSET a 2 b 2 c 2"):
        client.ask(line)
    for changed in "abc":
        fail(three, client, "DEL a b c", changed=changed)
    recording.finish()
    for command in ("DEL", "DEL a", "DEL b", "del c a"):
        assert values(state(tmp_path, before=command)) == all_at(1)
    assert values(state(tmp_path, decisions(three, protocol)[2], "DEL a")) == all_at(0)


def test_the_command_that_was_found_is_shown_with_the_keys_of_all_groups(client, recording, tmp_path, capsys):
    assert client.ask("DEL a b c") == 3
    recording.finish()
    state(tmp_path, before="DEL b")
    assert re.search(r"found: entry g1:.*: DEL b c a\n", capsys.readouterr().out)


def test_a_command_that_comes_while_restore_waits_makes_it_wait_for_the_other_groups(client, recording, tmp_path):
    asked = []

    def wait(archives):
        if not asked:
            assert client.pipeline(*COUNT, "DEL {a}x")[-2] == [1] * 3
        recording.write(*((2, 5) if asked else (7,)))
        asked.append([archive.group for archive in archives])
        for archive in archives:
            archive.read_names()
            archive.has_present = True

    recording.write(*MEMBERS)
    assert values(state_at(source(tmp_path), "", "DEL {a}x", machine_maker("", None), wait)) == all_at(1)
    assert asked == [[1, 2, 3], [1, 2]]


def test_the_last_command_counts_wherever_it_is(three, gate, client, recording, tmp_path):
    for line in ("DEL a b", "MSET a 1 b 1 c 1", "DEL b", "MSET a 2 b 2 c 2"):
        client.ask(line)
    gate.run_until(Commit, client, "DEL c a")
    assert three.connect(at=1).ask("SET b 3") == OK
    recording.finish()
    assert [values(state(tmp_path, before=f"DEL {key}")) for key in "bc"] == [all_at(1), all_at(2)]
    assert values(state(tmp_path, before="DEL", group=1)) == {"b": 1}
    shutil.rmtree(Path(recording.archives[7].directory).parent)
    assert values(state(tmp_path, before="MSET b", group=1)) == {}


def test_a_command_on_copies_is_listed_once_and_restored_whole(client, recording, tmp_path, capsys):
    assert client.pipeline("MULTI", "RENAME b a", "RENAME a b", "RENAME b a", "EXEC")[-1] == [OK] * 3
    assert client.ask("RENAME c b") == OK
    names = recording.finish()
    listed = history(tmp_path, capsys, "*")
    assert [text for _, text in listed] == ["b a: RENAME b a", "b a: RENAME a b", "b a: RENAME b a", "b c: RENAME c b"]
    [(entry, text)] = history(tmp_path, capsys, "c")
    assert text == "c: RENAME c b"
    for before in (entry, "RENAME"):
        assert values(state(tmp_path, before=before)).keys() == {"a", "c"}
    assert {"".join(sorted(values(state(tmp_path, name)))) for name in names} == {"abc", "ac", "ab"}

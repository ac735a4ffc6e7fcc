"""`raftkv history` and `raftkv restore` with archives of two groups. Group 2 has database 1."""

import shutil
from pathlib import Path

import pytest
from msgspec.structs import replace

from raftkv.cli.archive import machine_maker
from raftkv.cli.backup import check_backup
from raftkv.cli.history import show_history
from raftkv.cli.import_export import export_file
from raftkv.cli.past import state_at
from raftkv.cli.restore import new_member, restore_file
from raftkv.cli.source import Source
from raftkv.commands.slots import DatabaseOwner
from raftkv.errors import InvalidRequest, StorageCorrupt
from raftkv.sharding.state import shard_state
from raftkv.sharding.table import GroupMembers, GroupTable
from raftkv.storage.archive import folder_of_group
from raftkv.storage.fetcher import Fetcher
from tests.cli.test_archive import BEGIN_S, Past, damage, source

TABLE = GroupTable(
    1, {1: GroupMembers("a", {1: "old:1"}), 2: GroupMembers("b", {2: "old:2"})}, {1: DatabaseOwner(2, 1)}
)


def second_group(directory, table=TABLE, **options):
    folder = Path(folder_of_group(str(directory), "a", 2))
    folder.mkdir(exist_ok=True)
    return Past(folder, "b", table=replace(table, number=2), **options)


@pytest.fixture
def groups(tmp_path):
    """Each archive begins at second 1. The key "first" in database 0 of group 2 belongs to nobody."""
    return Past(tmp_path, table=TABLE), second_group(tmp_path, ahead_ms=7000)


def state(directory, until="", before="", **options):
    return state_at(source(directory), until, before, machine_maker("", None), **options)


def keys(directory, until="", before="", **options):
    databases = state(directory, until, before, **options).machine.keyspace.databases
    return sorted(f"{db.number}:{key.decode()}" for db in databases for key in db.values if key != b"first")


def idle_until(past, second):
    past.archive.mark_safe(past.state.applied, 1000 * (BEGIN_S + second), 1)


def test_all_groups_are_cut_at_one_date(tmp_path, groups):
    for number in range(3):
        groups[0].send(f"SET a{number} 1", after_s=2)
        groups[1].send(f"SET b{number} 1", after_s=3, database=1)
    idle_until(groups[0], 7)
    assert keys(tmp_path, f"@{BEGIN_S + 5}") == keys(tmp_path, "g1:3") == ["0:a0", "0:a1", "1:b0"]
    assert keys(tmp_path, before="SET b1") == keys(tmp_path, before="g2:3") == ["0:a0", "0:a1", "1:b0"]
    assert len(keys(tmp_path)) == len(keys(groups[0].archive.directory)) == 6
    with pytest.raises(InvalidRequest, match="Write g1:3"):
        keys(tmp_path, "3")


def test_the_restored_state_knows_no_group_and_no_session(tmp_path, groups):
    groups[0].state.system_machine.sessions.open(groups[0].date_ms, None)
    groups[0].send("SET a 1")
    groups[0].back_up()
    for group in (0, 1, 2):
        replay = state(tmp_path, group=group)
        assert (replay.table, replay.state.system_machine.sessions.table, replay.meta.cluster_id) == (None, {}, "a")
        assert not any(b"old:" in data for _, data in replay.slices())


def test_times_keep_their_dates(tmp_path, groups):
    later_ms = 1000 * (BEGIN_S + 500)
    fields = " ".join(f"f{number} v" for number in range(700))
    groups[1].send(f"SET s 1 PXAT {later_ms}", f"HSET h {fields}", f"HPEXPIREAT h {later_ms} FIELDS 1 f699", database=1)
    groups[1].send("XADD x IDMP p m * f v", "XGROUP CREATE x g 0", "XREADGROUP GROUP g c STREAMS x >", database=1)
    groups[1].send(f"PEXPIREAT x {later_ms}", database=1)
    replay, read_ms = state(tmp_path), 1000 * (BEGIN_S + 3)
    db = replay.machine.keyspace.databases[1]
    assert (replay.meta.time_ms, replay.meta.taken_ms) == (groups[1].date_ms,) * 2
    assert (db.expires, db.peek(b"h").deadlines) == ({b"s": later_ms, b"x": later_ms}, {b"f699": later_ms})
    group, producers = db.peek(b"x").groups[b"g"], db.peek(b"x").producers
    assert [each.delivered_ms for _, each in group.pending.items()] == [group.consumers[b"c"].seen_ms] == [read_ms]
    assert [producers.find(b"p", b"m", read_ms + ms) is None for ms in (99_999, 100_000)] == [False, True]


def test_an_archive_that_is_behind_is_told_from_a_group_without_writes(tmp_path, groups):
    groups[0].send("SET a 1", after_s=10)
    groups[0].send("DEL a", after_s=10)
    idle_until(groups[1], 15)
    with pytest.raises(InvalidRequest, match="archive of shard 2 ends before this moment"):
        keys(tmp_path, before="DEL a")
    idle_until(groups[0], 100)
    assert not show_history(source(tmp_path), [], "", "", machine_maker("", None))
    idle_until(groups[1], 90)
    assert show_history(source(tmp_path), [], "", "", machine_maker("", None))
    assert keys(tmp_path, before="DEL a") == ["0:a"]
    assert len(list(Path(groups[1].archive.directory).glob("*.safe"))) == 1


def test_a_mark_does_not_stand_for_files_that_are_gone(tmp_path, groups):
    groups[1].send("SET b 1", database=1)
    for past in groups:
        idle_until(past, 20)
    Path(groups[1].archive.logs[-1].path).unlink()
    with pytest.raises(InvalidRequest, match="archive of shard 2 ends before this moment"):
        keys(tmp_path, f"@{BEGIN_S + 10}")


@pytest.mark.long
@pytest.mark.parametrize("before", ["FLUSHALL", "g1:5", "g2:4"])
def test_each_group_is_cut_before_its_part_of_flushall(tmp_path, groups, before):
    first, second = groups
    for line in ("SET old 1", "FLUSHALL", "SET a 1"):
        first.send(line)
    second.send("FLUSHALL", after_s=2.01)
    second.send("SET b 1", database=1)
    first.send("FLUSHALL")
    second.send("FLUSHALL")
    idle_until(first, 9)
    assert keys(tmp_path, before=before) == ["0:a", "1:b"]


def test_only_a_gap_after_the_command_may_hide_a_later_one(tmp_path, groups):
    for number in range(4):
        groups[0].send(f"SET a{number} 1")
    groups[0].back_up()
    groups[0].send("SET a4 1", after_s=5)
    damage(groups[0].archive.logs[2])
    groups[1].send("DEL early", database=1)
    groups[1].send("DEL late", after_s=6, database=1)
    assert len(keys(tmp_path, before="DEL late")) == 4
    with pytest.raises(StorageCorrupt, match=r"may be hidden.* --until g2:2"):
        keys(tmp_path, before="DEL early")


def test_the_owner_with_the_highest_version_counts(tmp_path):
    """Group 1 has not heard yet that database 1 has gone on to group 3."""
    table = replace(TABLE, groups=TABLE.groups | {3: GroupMembers("c", {3: "old:3"})})
    Past(tmp_path, table=table)
    moved = replace(table, owners={1: DatabaseOwner(3, 2)})
    second_group(tmp_path, moved).send("SET stale 1", database=1)
    (tmp_path / "a.group3").mkdir()
    Past(tmp_path / "a.group3", "c", table=replace(moved, number=3)).send("SET new 1", database=1)
    assert keys(tmp_path) == ["1:new"]


def test_a_group_that_did_not_exist_yet_is_not_needed(tmp_path):
    first = Past(tmp_path)
    first.send("SET a 1")
    shard_state(first.state.system_machine).groups = TABLE
    first.send("SET later 1", after_s=100)
    first.back_up()
    second_group(tmp_path, at_s=100)
    assert keys(tmp_path, f"@{BEGIN_S + 50}") == ["0:a"]


def test_a_recovered_group_has_two_archives(tmp_path, groups):
    groups[1].send("SET lost 1", database=1)
    idle_until(groups[1], 2)
    recovered = Path(groups[1].archive.directory).with_name("b-2")
    recovered.mkdir()
    second_group(tmp_path, at_s=50).send("SET new 1", database=1)
    idle_until(groups[0], 60)
    assert (keys(tmp_path, f"@{BEGIN_S + 2}"), keys(tmp_path)) == (["1:lost"], ["1:new"])
    with pytest.raises(InvalidRequest, match="several archives of shard 2"):
        keys(tmp_path, "g2:2")
    assert not show_history(source(tmp_path), ["*"], "", "", machine_maker("", None))


def test_history_lists_all_groups(tmp_path, groups, capsys):
    groups[0].send("SET a 1")
    groups[1].send("SET b 1", after_s=2, database=1)
    idle_until(groups[0], 9)
    for since, expected in (("", ["g1:2  a: SET a 1"]), ("g2:2", [])):
        assert show_history(source(tmp_path), ["*"], since, "", machine_maker("", None))
        lines = [line.partition("  entry ")[2] for line in capsys.readouterr().out.splitlines() if "  entry " in line]
        assert lines == [*expected, "g2:2  b: SET b 1 (in database 1)"]


def test_a_missing_group_is_never_left_out_silently(tmp_path, groups):
    groups[0].send("SET a 1")
    shutil.rmtree(tmp_path / "a.group2")
    with pytest.raises(InvalidRequest, match=r"no archive of shard 2 .* --shard N"):
        keys(tmp_path)
    assert not show_history(source(tmp_path), [], "", "", machine_maker("", None))
    assert keys(tmp_path, group=1) == ["0:a"]


@pytest.mark.parametrize("number", [1, 2])
def test_a_file_of_one_group_is_not_taken_for_all(tmp_path, groups, number, capsys):
    path, part = groups[number - 1].archive.backups[0].path, f"only shard {number} of a cluster"
    file, member = Source(path, Fetcher(), False), new_member(tmp_path / "new", 1, "", 8001, "")
    with pytest.raises(InvalidRequest, match=part):
        restore_file(file, member, [])
    with pytest.raises(InvalidRequest, match=part):
        state_at(file, "", "", machine_maker("", None))
    with pytest.raises(InvalidRequest, match=part):
        export_file(tmp_path / "dump.rdb", "", Path(path), "", force=False)
    assert check_backup(file)
    assert part in capsys.readouterr().err
    restore_file(file, member, [], number)
    assert not any(b"old:" in each.read_bytes() for each in member.data.rglob("*") if each.is_file())


def test_the_folder_of_one_group_is_not_taken_for_all(tmp_path, groups):
    with pytest.raises(InvalidRequest, match="only shard 2 of a cluster"):
        keys(tmp_path / "a.group2")
    with pytest.raises(InvalidRequest, match="only shard 2 of a cluster"):
        show_history(source(tmp_path / "a.group2"), [], "", "", machine_maker("", None))

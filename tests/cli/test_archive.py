"""`raftkv history` and `raftkv restore` with archives that the tests write themselves, so they can choose the dates."""

import io
import re

import msgspec
import pytest

from raftkv.cli.archive import machine_maker
from raftkv.cli.commands import app
from raftkv.cli.history import show_history
from raftkv.cli.past import state_at
from raftkv.cli.source import Source
from raftkv.errors import InvalidRequest, NotDone, StorageCorrupt
from raftkv.import_export.carrier import Carrier
from raftkv.machine.batch import Batch
from raftkv.machine.internal_commands import add_libraries_command
from raftkv.machine.meter import Meter
from raftkv.raft.membership import Membership
from raftkv.raft.messages import Entry, EntryKind
from raftkv.redis.machine import RedisMachine
from raftkv.replica.log_time import LogTime
from raftkv.replica.snapshots.slices import all_slices
from raftkv.replica.state import ReplicatedState
from raftkv.replica.system.machine import SystemMachine
from raftkv.replica.system.machine_record import MachineRecord
from raftkv.sharding.state import shard_state
from raftkv.sharding.state_hook import with_sharding
from raftkv.storage.archive import ArchiveOwner, archive_of, snapshot_bytes
from raftkv.storage.fetcher import Fetcher
from raftkv.storage.files import Files
from raftkv.storage.stores import Directory
from tests.support.command_line import CliRunner

BEGIN_S = 1_700_000_000


class Past:
    """Writes the archive of a cluster. It begins with a backup at entry 1, and each entry gets a file.

    table: its `GroupTable`. ahead_ms: the date minus the running time."""

    def __init__(self, directory, cluster="a", at_s=0, databases=16, table=None, ahead_ms=0):
        self.archive, self.entries = (
            archive_of(Directory(Files()), str(directory), ArchiveOwner(cluster, "aa", str)),
            [],
        )
        machine = RedisMachine(databases=databases)
        time = LogTime(machine, print, 0)
        self.state = ReplicatedState(
            machine, with_sharding(SystemMachine(machine)), Membership.founding({}), time, Meter()
        )
        self.date_ms = 1000 * (BEGIN_S + at_s)
        shard_state(self.state.system_machine).groups, self.ahead_ms = table, ahead_ms
        if table is not None:
            self.state.system_machine.apply_record(MachineRecord(machine.version, machine.version))
        self.send("SET first 1")
        self.back_up()

    def send(self, *lines, after_s=1, database=0):
        self.date_ms += int(1000 * after_s)
        commands = [line.encode().split(b" ") if isinstance(line, str) else line for line in lines]
        databases = dict.fromkeys(range(len(commands)), database) if database else {}
        batch = Batch(self.date_ms - self.ahead_ms, 0, commands, databases, date_ms=self.date_ms)
        entry = Entry(self.state.applied + 1, 1, EntryKind.COMMANDS, msgspec.msgpack.encode(batch))
        self.state.apply(entry, batch, ())
        self.entries.append(entry)
        self.archive.logs.append(self.archive.add_log([entry], [], self.date_ms, self.date_ms, 1))

    def back_up(self):
        state = self.state
        slices = all_slices(state.system_machine.snapshot(), state.machine.snapshot())
        path = f"{self.archive.directory}/{state.applied:016d}-{self.date_ms}-{self.date_ms}-m1.backup"
        with open(path, "wb") as file:
            file.writelines(snapshot_bytes(state.meta(1, "old"), slices))
        self.archive.read_names()


def damage(file):
    with open(file.path, "r+b") as opened:
        opened.truncate(9)


def source(directory):
    return Source(str(directory), Fetcher(), True)


def keys_at(directory, until="", before=""):
    return sorted(
        state_at(source(directory), until, before, machine_maker("", None)).machine.keyspace.databases[0].values
    )


@pytest.fixture
def history(tmp_path, capsys):
    def lines(keys="", since="", *, is_whole=True):
        assert show_history(source(tmp_path), keys.split(), since, "", machine_maker("", None)) == is_whole
        return [line.partition("  entry ")[2] for line in capsys.readouterr().out.splitlines() if "  entry " in line]

    return lines


def mset(name, count):
    return "MSET " + " ".join(f"{name}{number} v" for number in range(count))


def test_history_finds_the_beginning_of_a_script_that_sleeps_between_its_deletions(tmp_path, history):
    past = Past(tmp_path)
    past.send(mset("k", 1000))
    past.send("DEL first")
    past.send("SET first again")
    for start in range(0, 200, 40):
        past.send("DEL " + " ".join(f"k{start + number}" for number in range(40)), after_s=2)
    assert history() == ["5  removed 200 of 1,001 keys in 8 s: DEL k0 k1 k2 k3 k4 and 35 more"]


def test_history_has_one_short_line_for_a_command_with_many_keys_and_names_its_database(tmp_path, history):
    past = Past(tmp_path)
    past.send(mset("k", 2000))
    past.send("EVAL for\ti=0,1999\tdo\tredis.call('DEL','k'..i)\tend 0")
    past.send("SET k\n1 v", database=5)
    past.send("FLUSHDB", database=5)
    written, deleted, *others = history("k*")
    assert written == "2  k0 k1 k2 k3 k4 k5 and 1,994 more: MSET k0 v k1 v k2 and 3,995 more"
    assert deleted.startswith("3  k0 k1 k2 k3 k4 k5 and 1,994 more: EVAL ")
    assert others == ["4  'k\\n1': SET 'k\\n1' v (in database 5)", "5  all keys: FLUSHDB (in database 5)"]


def test_a_damaged_first_backup_hides_only_its_own_time(tmp_path, history):
    past = Past(tmp_path)
    past.send("SET a 1")
    past.back_up()
    past.send("SET b 1")
    damage(past.archive.backups[0])
    assert history("*", is_whole=False) == ["3  b: SET b 1"]
    with pytest.raises(StorageCorrupt, match=r"no older backup\. The archive goes on at .*\(entry 2\)"):
        keys_at(tmp_path, "1")


def test_a_damaged_file_is_named_although_another_one_has_a_part_of_its_entries(tmp_path):
    past = Past(tmp_path)
    for name in "abc":
        past.send(f"SET {name} 1")
    Files().unlink(past.archive.logs[-1].path)
    damage(past.archive.add_log(past.entries[1:], [], past.date_ms, past.date_ms, 2))
    with pytest.raises(StorageCorrupt, match=r"m2\.log is damaged .* --until 3"):
        keys_at(tmp_path)


@pytest.mark.parametrize("is_missing", [False, True])
def test_an_older_command_is_not_taken_if_the_newest_may_be_hidden(tmp_path, is_missing):
    past = Past(tmp_path)
    for line in ("SET a 1", "FLUSHALL", "SET b 1", "FLUSHALL", "SET c 1"):
        past.send(line)
    hidden = past.archive.logs[-2]
    Files().unlink(hidden.path) if is_missing else damage(hidden)
    with pytest.raises(StorageCorrupt, match=r"a later 'FLUSHALL' may be hidden.* add --until 3"):
        keys_at(tmp_path, before="FLUSHALL")
    assert keys_at(tmp_path, "3", "FLUSHALL") == [b"a", b"first"]
    past.archive.add_log(past.entries[3:], [], past.date_ms, past.date_ms, 2)  # of another member
    assert keys_at(tmp_path, before="FLUSHALL") == [b"b"]


def test_history_takes_all_patterns_and_the_empty_name(tmp_path, history):
    past = Past(tmp_path)
    for name in ("a", "b", "c", ""):
        past.send(f"SET {name} 1")
    assert (len(history("a c")), len(history("*"))) == (2, 4)


def test_each_moment_is_shown_as_it_was_read(tmp_path, capsys):
    Past(tmp_path).send("SET a 1")
    keys_at(tmp_path, f"@{BEGIN_S + 1}")
    assert re.match(
        r"--until means 2023-11-1.* ago\)\nThe archive reaches .* to entry 2, .* ago\)\n", capsys.readouterr().out
    )


def test_history_does_not_choose_one_of_two_clusters_that_have_written_since(tmp_path, history):
    Past(tmp_path, "old").send("SET a 1", after_s=100)
    Past(tmp_path, "new", at_s=200).send("FLUSHALL")
    with pytest.raises(InvalidRequest, match="Name one of them"):
        history(since=f"@{BEGIN_S + 50}")
    assert history(since=f"@{BEGIN_S + 150}") == ["2  removed 1 of 1 key: FLUSHALL"]


def test_before_finds_a_function_restore_whose_libraries_were_translated_in_advance(tmp_path):
    past = Past(tmp_path)
    past.send(add_libraries_command(b"flush", []))
    past.send("SET a 1")
    assert keys_at(tmp_path, before="FUNCTION RESTORE") == [b"first"]


def test_before_takes_times_and_subcommands_and_shows_no_terminal_codes(tmp_path, capsys):
    past = Past(tmp_path)
    for line in ("SET a 1", "SET b 1", "script flush", "DEL a \x1b[2J"):
        past.send(line)
    assert keys_at(tmp_path, before=f"@{BEGIN_S + 3}") == [b"a", b"first"]
    assert keys_at(tmp_path, before="SCRIPT FLUSH") == keys_at(tmp_path, before="DEL a") == [b"a", b"b", b"first"]
    assert "DEL a \\x1b[2J" in capsys.readouterr().out
    with pytest.raises(InvalidRequest, match="FLUSHAL is no command that changes data"):
        keys_at(tmp_path, before="FLUSHAL")


@pytest.mark.slow
@pytest.mark.parametrize("is_one_file", [False, True])
def test_the_command_that_starts_the_member_has_the_number_of_databases(tmp_path, is_one_file):
    backup = Past(tmp_path, databases=4).archive.backups[0]
    source = backup.path if is_one_file else str(tmp_path)
    output = CliRunner().invoke(app, ["restore", source, "--data", str(tmp_path / "new")]).output
    assert output.endswith(" --redis-databases 4\n")


@pytest.mark.slow
def test_the_cluster_is_asked_before_the_archive_is_read(tmp_path, monkeypatch):
    async def ask(*_):
        raise NotDone("nobody answers")

    monkeypatch.setattr(Carrier, "ask", ask)
    result = CliRunner().invoke(app, ["restore", str(tmp_path), "--keys", "*", "--into", "cluster.invalid:1"])
    assert "nobody answers" in f"{result.output} {result.exception}"


def test_lines_and_warnings_do_not_run_into_the_progress_bar(tmp_path, monkeypatch):
    class Terminal(io.StringIO):
        def isatty(self):
            return True

    past, terminal = Past(tmp_path), Terminal()
    for name in "abc":
        past.send(f"SET {name} 1")
    damage(past.archive.logs[-1])
    monkeypatch.setenv("TERM", "xterm")
    monkeypatch.setattr("sys.stdout", terminal)
    monkeypatch.setattr("sys.stderr", terminal)
    show_history(source(tmp_path), ["a"], "", "", machine_maker("", None))
    shown = [line.rpartition("\x1b[2K")[2] for line in terminal.getvalue().split("\n")]  # this code clears a line
    told = [line for line in shown if "SET a 1" in line or "not listed" in line]
    assert len(told) == 2
    assert not any("━" in line for line in told)

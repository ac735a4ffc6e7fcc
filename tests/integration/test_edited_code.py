"""After an edit of user code, real members have the acknowledged data, or refuse with a remedy that brings it back."""

import re
import shutil
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from functools import cache
from pathlib import Path

import pytest

import raftkv
from tests.faults.topology import check_out
from tests.integration.cluster import Cluster, free_ports, wait_until
from tests.integration.groups import GroupedCluster
from tests.support.archives import flags as archive_flags
from tests.support.archives import restored, wait_archived, wait_written
from tests.support.code_as_text import edited
from tests.support.edited_programs import (
    BANK,
    BANK_VERSION_2,
    EDITS,
    HIGHER_FEE,
    JOBS,
    RENAME_DECLARATION,
    RENAMED_OPTION,
)
from tests.support.forked import run_raftkv
from tests.support.releases import use_release

pytestmark = [pytest.mark.processes, pytest.mark.long]

NO_IDLE_SNAPSHOTS = ("--snapshot-idle-bytes-max", "0")


class History:
    """A member that has executed the writes of a program, and has then been stopped or killed.

    `is_held`: 0.17.0 has executed them, and the upgrade is held. A replay then executes a `Machine`'s writes again."""

    def __init__(self, directory, program, is_killed, is_held):
        self.program = program
        self.executes_again = is_held or program is BANK
        self.archive = directory / "archive"
        self.old, self.new = (program.flags.format(module).split() for module in ("old", "new"))
        self.cluster = Cluster(directory, 1, *NO_IDLE_SNAPSHOTS)
        [self.member] = self.cluster
        self._is_killed, self._is_held = is_killed, is_held
        self._saved = directory / "saved"

    def record(self):
        member = self.member
        if self._is_held:
            use_release(member, check_out("0.17.0"))
            member.env["PYTHONPATH"] = str(Path.cwd())  # a release runs in its own directory
        member.start(*self.old, *self.program.options.split(), *archive_flags(self.archive))
        wait_written(self.archive, self.cluster.wait_leader())
        with member.client() as client:
            for line in self.program.writes:
                client(*line.split())
        wait_written(self.archive, member)
        if self._is_killed:
            member.kill()
        else:
            assert member.terminate() == 0
        shutil.copytree(member.data, self._saved)
        if self._is_held:
            use_release(member, None)
            del member.env["PYTHONPATH"]

    def rewind(self):
        self.member.kill()
        shutil.rmtree(self.member.data, ignore_errors=True)
        shutil.copytree(self._saved, self.member.data)

    def restore(self, code):
        shutil.rmtree(self.member.data, ignore_errors=True)
        members = f"1=127.0.0.1:{self.member.peer_port}"
        return run_raftkv("restore", self.archive, "--data", self.member.data, "--members", members, *code)

    def _leads(self):
        if self._is_held:  # `find_leader` would wait for an edit's new version, which is held, too
            return (self.member.status() or {}).get("role") == "leader"
        return self.cluster.find_leader()

    def assert_acknowledged(self, code):
        """Start the member, check its data, and stop it cleanly."""
        member = self.member
        member.start(*code)
        wait_until("it leads or exits", lambda: member.process.poll() or self._leads())
        assert member.process.poll() is None, member.log_text()
        with member.client() as client:
            assert client(*self.program.read.split()) == self.program.acknowledged
            wait_until("all effects have run", lambda: b"effects_pending:0" in client("INFO", "raft"))
        assert member.terminate() == 0
        assert not Path("mail").exists()


@pytest.fixture(scope="module")
def history_of(tmp_path_factory):
    with ExitStack() as stack:

        @cache
        def recorded(program, is_killed, is_held):
            history = History(tmp_path_factory.mktemp("history"), program, is_killed, is_held)
            stack.push(history.cluster)
            history.record()
            return history

        def rewound(program, *, is_killed, is_held=False):
            history = recorded(program, is_killed, is_held)
            history.rewind()
            return history

        yield rewound


@pytest.fixture(autouse=True)
def in_own_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@pytest.fixture(params=EDITS)
def edit(request):
    edit = EDITS[request.param]
    Path("old.py").write_text(edit.program.source)
    Path("new.py").write_text(edited(edit.program.source, edit.changes))
    return edit


def assert_names_the_remedy(refusal, edit):
    assert re.search(f"{edit.named}.*previous code", refusal, re.IGNORECASE | re.DOTALL), refusal


def test_after_a_clean_stop_the_edit_just_works(history_of, edit):
    history = history_of(edit.program, is_killed=False)
    history.assert_acknowledged(history.new)


also_held = pytest.mark.parametrize("is_held", [False, pytest.param(True, marks=pytest.mark.deep)])


@also_held
def test_after_a_crash_writes_that_are_executed_again_need_the_previous_code(history_of, edit, is_held):
    history = history_of(edit.program, is_killed=True, is_held=is_held)
    if edit.named and history.executes_again:
        history.member.start(*history.new)
        assert history.member.wait_exit(60) == 3
        assert_names_the_remedy(history.member.log_text().splitlines()[-1], edit)
        history.assert_acknowledged(history.old)
    history.assert_acknowledged(history.new)


@also_held
def test_in_a_restore_writes_that_are_executed_again_need_the_previous_code(history_of, edit, is_held):
    history = history_of(edit.program, is_killed=True, is_held=is_held)
    code, output = history.restore(history.new)
    if edit.named and history.executes_again:
        assert code != 0
        assert_names_the_remedy(output, edit)
        code, output = history.restore(history.old)
    assert code == 0, output
    history.assert_acknowledged(history.new)


@pytest.mark.parametrize("is_killed", [False, True])
def test_an_undeclared_rename_of_an_option_is_refused(history_of, is_killed):
    """The remedy is one of the EDITS."""
    Path("old.py").write_text(JOBS.source)
    Path("new.py").write_text(edited(JOBS.source, RENAMED_OPTION))
    history = history_of(JOBS, is_killed=is_killed)
    history.member.start(*history.new)
    assert history.member.wait_exit(60) == 3
    assert RENAME_DECLARATION in history.member.log_text().splitlines()[-1]
    history.assert_acknowledged(history.old)
    code, output = history.restore(history.new)
    assert code != 0
    assert RENAME_DECLARATION in output


def test_a_restore_checks_the_entries_of_every_shard(tmp_path):
    old, new = (("--extension", f"tests.support.edited_code:{name}") for name in ("till", "till_with_higher_fee"))
    archive = tmp_path / "archive"
    with GroupedCluster(tmp_path, (1, 1), *old, *archive_flags(archive)) as cluster:
        cluster.move_slots(2, 8192, 16383)
        for member in cluster:
            wait_archived(member)
        with cluster.members[1].client() as client:
            client("TILL.ADD", 10, "{a}in shard 2")
            client("DEL", "{a}none", "{b}none")  # a restore ends at the last moment that both archives reach
        for member in cluster:
            wait_archived(member)
    code, output = run_raftkv("restore", archive, "--data", tmp_path / "refused", *new)
    assert code != 0
    assert "till.add" in output
    with restored(tmp_path / "restored", archive, *old, serve=new) as client:
        assert client("GET", "{a}in shard 2") == b"9"


# ---- three members under load

BALANCE = 10**9


def with_health_checks(cluster):
    for member, port in zip(cluster, free_ports(3), strict=True):
        member.env["RAFTKV_HTTP_PORT"] = str(port)
    return cluster


def wait_ready(members):
    for member in members:
        wait_until(f"member {member.id} is ready", member.is_ready)


class Bank:
    def __init__(self, cluster):
        self.cluster = with_health_checks(cluster)
        self.fees = []
        """Those of the acknowledged payments."""

    def start(self, member, module):
        member.start(*BANK.flags.format(module).split())

    def start_all(self, module):
        for member in self.cluster:
            self.start(member, module)
        wait_ready(self.cluster)

    def stop_all(self):
        for member in self.cluster:
            member.process.terminate()
        assert [member.wait_exit(60) for member in self.cluster] == [0, 0, 0]

    def restart(self, member, module):
        assert member.terminate() == 0
        self.wait_for_payments()
        self.start(member, module)

    def wait_for_payments(self):
        count = len(self.fees)
        wait_until("payments succeed", lambda: len(self.fees) > count + 3)

    @contextmanager
    def under_load(self):
        """At the end, each member must have exactly the acknowledged payments."""
        done = threading.Event()
        addresses = [f"127.0.0.1:{member.port}" for member in self.cluster]

        def pay():
            with raftkv.connect_sync(addresses, exactly_once=True, retry_for_ms=60_000) as client:
                client.call("SET", "ann", BALANCE)
                while not done.wait(0.02):
                    self.fees.append(client.call("BANK.PAY", "ann", "bob", 1))

        with ThreadPoolExecutor() as pool:
            paying = pool.submit(pay)
            try:
                self.wait_for_payments()
                yield
                self.wait_for_payments()
            finally:
                done.set()
                paying.result()
        paid = len(self.fees)
        for member in self.cluster:
            wait_ready([member])
            with member.client() as client:
                assert list(map(int, client("MGET", "ann", "bob"))) == [BALANCE - paid - sum(self.fees), paid]


@pytest.fixture
def bank(tmp_path):
    Path("old.py").write_text(BANK.source)
    Path("versioned.py").write_text(BANK.source + BANK_VERSION_2)
    Path("unversioned.py").write_text(edited(BANK.source, HIGHER_FEE))
    with ExitStack() as stack:
        bank = Bank(stack.push(Cluster(tmp_path, 3, *NO_IDLE_SNAPSHOTS)))
        bank.start_all("old")
        yield bank


def test_a_rolling_restart_with_a_new_version_succeeds(bank):
    with bank.under_load():
        for member in bank.cluster:
            assert set(bank.fees) == {1}
            bank.restart(member, "versioned")
            wait_ready([member])
        wait_until("the new version is in force", lambda: bank.fees[-1] == 2)


def test_a_rolling_restart_without_a_new_version_halts_at_the_first_member(bank):
    leader = bank.cluster.wait_leader()
    first = next(member for member in bank.cluster if member is not leader)
    with bank.under_load():
        bank.restart(first, "unversioned")
        assert first.wait_exit(60) == 2
        assert "gives bank.pay another result than the leader" in first.log_text()
        bank.start(first, "old")
    assert set(bank.fees) == {1}


def test_members_that_stop_together_need_no_new_version(bank):
    with bank.under_load():
        bank.stop_all()
        bank.start_all("unversioned")
    assert set(bank.fees) == {1, 2}


def test_after_a_crash_of_all_members_the_previous_code_must_run_once(bank):
    with bank.under_load():
        applied = max(member.status()["applied"] for member in bank.cluster)
        wait_until("all have payments", lambda: all(member.status()["applied"] >= applied for member in bank.cluster))
        for member in bank.cluster:
            member.kill()
        for member in bank.cluster:
            bank.start(member, "unversioned")
        assert [member.wait_exit(60) for member in bank.cluster] == [3, 3, 3]
        bank.start_all("old")
        bank.stop_all()
        bank.start_all("unversioned")


# ---- unchanged code

MANY_TYPES = """
import dataclasses, enum, msgspec, raftkv

class Level(enum.IntEnum):
    LOW = 1

class Row(msgspec.Struct, frozen=True):
    name: str
    values: tuple[float, ...]
    data: bytes | None = None

class Rows(raftkv.Machine):
    rows: raftkv.Map[tuple[str, int], Row]
    last: tuple[int, bool] = (0, False)

    @raftkv.write(name="rows.add")
    def add(self, key: str, number: int) -> None:
        self.rows[key, number % 7] = row = Row(key, (number / 3, -0.0, self.context.random.random()))
        self.rows.pop((key, number % 5), None)
        self.last = self.time_ms, True
        self.notify(row)

    @raftkv.effect(durable=True)
    def notify(self, row: Row) -> None:
        pass

rows = raftkv.Extension("rows")

@rows.type
@dataclasses.dataclass
class Table:
    rows: dict[str, Row]
    level: Level = Level.LOW

@rows.write
def add(db: raftkv.DatabaseHandle, key: str, number: int) -> None:
    db.call("DEL", key)
    db.call("ZADD", key, number / 3, key)
    db.put(key, Table({key: Row(key, (number / 3, db.random.random()), b"\\xff")}))
"""


@pytest.mark.parametrize("flags", ["--machine rows:Rows", "--extension rows:rows"])
def test_unchanged_code_raises_no_alarm_on_any_python(tmp_path, flags):
    """With TEST_PYTHONS, the members have different Pythons, and each replays its log on that of the next member."""
    Path("rows.py").write_text(MANY_TYPES)
    with Cluster(tmp_path, 3, *flags.split(), *NO_IDLE_SNAPSHOTS) as cluster:
        with raftkv.connect_sync([f"127.0.0.1:{cluster.wait_leader().port}"]) as client:
            for number in range(50):
                client.call("ROWS.ADD", f"größe{number % 3}", number)
        cluster.wait_equal()
        pythons = [member._argv[0] for member in cluster]
        for member in with_health_checks(cluster):
            member.kill()
            member._argv[0] = pythons[member.id % 3]
            member.start()
        wait_ready(cluster)  # so all have compared their digests
        assert not [member.log_text() for member in cluster if "[error" in member.log_text()]
        status = run_raftkv("status", f":{cluster.wait_leader().port}")[1]
        assert not re.search("(?i)diverge|differ|rows.add", status), status

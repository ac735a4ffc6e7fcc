"""``raftkv dev``: what is checked before the start, and how processes are watched and stopped.

The processes here are small scripts that behave like members (or do not); the real ones run in
tests/integration.
"""

import errno
import io
import json
import os
import signal
import socket
import subprocess
import sys
from pathlib import Path

import pytest
import trio
from rich.console import Console

from raftkv.cli.dev import BasePorts, check_directories, check_owner, check_ports, plan
from raftkv.cli.dev_news import ClusterNews, is_common, plain_line, summary_of, summary_of_groups
from raftkv.cli.dev_reload import watch_sources
from raftkv.cli.local_cluster import LocalCluster, LocalMember
from raftkv.client.protocol import Lost, NotSent
from raftkv.client.status import read_status
from raftkv.client.sync_connection import TIMED_OUT
from raftkv.config import load
from raftkv.datadir.origin import ClusterOrigin, origin_from_settings, store
from raftkv.errors import CommandError, InvalidRequest
from raftkv.storage.directory import Owner, store_identity
from raftkv.storage.files import Files
from tests.cli.fake_member import status
from tests.support.waiting import let_run_until

POLITE = (
    "import signal; signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM]); "
    "print('ready', flush=True); signal.sigwait([signal.SIGTERM])"
)
"""Without a handler: a signal that comes right before `signal.pause()` would be handled only after it, so never."""

STUBBORN = (
    "import signal; signal.signal(signal.SIGTERM, signal.SIG_IGN); print('ready', flush=True)\n"
    "while True: signal.pause()"
)


# ---- the lines about the cluster ----


def named(*answers):
    typed = [read_status(answer) if isinstance(answer, dict) else answer for answer in answers]
    return {f"member {number}": answer for number, answer in enumerate(typed, 1)}


def test_the_line_tells_a_busy_leader_from_a_lost_one() -> None:
    follows, candidate = status(2, leader=1, term=3), status(2, leader=None, term=3)
    busy, dead = Lost("127.0.0.1:7001", TIMED_OUT, []), NotSent("127.0.0.1:7001", "Connection refused")

    def line(*answers) -> str:
        return summary_of(named(*answers))[0]

    up = status(1, leader=1, term=3)
    assert line(up, follows, follows) == "member 1 leads in term 3, all members answer, 41 entries committed"
    assert line(busy, follows, follows).startswith("member 1 leads in term 3, member 1 does not answer (perhaps busy")
    assert line(busy) == "waiting, member 1 does not answer (perhaps busy with a long command)"
    assert line(dead, candidate, dead) == "no leader, member 1 and member 3 do not answer"
    assert line(status(1, leader=1, commit=1)).endswith(", 1 entry committed")
    assert line(CommandError("NOAUTH log in")) == "the members do not tell their state (NOAUTH)"


def test_each_event_has_one_line() -> None:
    news = ClusterNews()
    busy, dead = Lost("127.0.0.1:7001", TIMED_OUT, []), NotSent("127.0.0.1:7001", "Connection refused")

    def lines(*answers) -> list[str]:
        return list(news.lines(named(*answers)))

    one, two, three = (status(number, leader=1) for number in (1, 2, 3))
    assert lines(one, two, three) == ["member 1 leads in term 3"]
    assert lines(one, two, three) == lines(busy, two, three) == lines(one, two, three) == []
    assert lines(dead, status(2, leader=None), status(3, leader=None)) == []  # its process has told of the end
    two, three = (status(number, leader=2, term=4) for number in (2, 3))
    assert lines(dead, two, three) == ["member 2 leads in term 4"]
    assert lines(dead, status(2, leader=None), dead) == ["no majority: writes need 2 of the 3 members"]
    assert lines(dead, status(2, leader=None), dead) == []
    one, two = (status(number, leader=2, term=5) for number in (1, 2))
    assert lines(one, two, dead) == ["member 1 is back", "member 2 leads in term 5"]
    assert lines(one | {"uptime_ms": 5}, two, dead) == ["member 1 is back"]  # between two looks
    assert lines(dead, two, dead) == ["member 1 has ended"]


@pytest.mark.parametrize(
    ("fields", "shown"),
    [
        ({"level": "info", "event": "role", "role": "pre-candidate"}, None),
        ({"level": "warning", "event": "peer_disconnected", "peer": 2}, None),
        ({"level": "warning", "event": "fsync_off", "reason": "it is off"}, "warning: fsync off: it is off"),
        ({"level": "error", "event": "a", "n": 1, "to_do": "act", "reason": "so"}, "error: a (n 1): so. act"),
        ({"level": "error", "event": "a", "exception": "Traceback\n  here"}, "error: a\nTraceback\n  here"),
        ({"level": "warning", "event": "a", "reason": "\x1b[2J[red]"}, "warning: a: \\x1b[2J[red]"),
    ],
)
def test_only_warnings_are_shown_of_the_log(fields: dict[str, object], shown: str | None) -> None:
    line = plain_line(json.dumps({"member": 1, "timestamp": "now", **fields}))
    assert (line and line.plain) == shown


def test_a_divergence_is_shown_once_with_a_remedy_for_development() -> None:
    event = {"level": "error", "event": "results_differ", "index": 34, "commands": ["put"]}
    lines = [json.dumps({**event, "members": others}) for others in ([2], [2, 3], [1, 3])]
    assert all(map(is_common, lines))
    [shown] = {str(plain_line(line)) for line in lines}
    assert "put" in shown
    assert "--temp" in shown


def test_the_traceback_of_a_write_is_shown_once() -> None:
    assert is_common(json.dumps({"level": "error", "event": "machine_raised", "exception": "Traceback"}))


@pytest.mark.parametrize("line", ["hello", "7", "[1]", '"text"', '{"level": "info"}', "null"])
def test_what_a_state_machine_prints_is_shown(line: str) -> None:
    assert str(plain_line(line)) == line


# ---- before the start ----


def test_the_plan_is_a_cluster(tmp_path: Path) -> None:
    members = plan(3, tmp_path, BasePorts.from_client(7101), ["--storage-fsync", "off"])
    loaded = [load(None, {}, as_flags(member.flags)) for member in members]
    assert [settings.client.port for settings in loaded] == [7101, 7102, 7103]
    assert [settings.http.port for settings in loaded] == [9101, 9102, 9103]
    assert loaded[2].cluster.members == {1: "127.0.0.1:8101", 2: "127.0.0.1:8102", 3: "127.0.0.1:8103"}
    assert loaded[2].node.data_dir == str(tmp_path / "node3")
    assert all(settings.storage.fsync == "off" for settings in loaded)


def test_the_default_plan_is_the_one_in_conf() -> None:
    root = Path(__file__).parent.parent.parent
    for member in plan(3, Path("data"), BasePorts.from_client(7001), []):
        assert load(None, {}, as_flags(member.flags)) == load(root / "conf" / f"node{member.number}.toml", {}, {})


def as_flags(words: tuple[str, ...]) -> dict[str, str]:
    return {name.removeprefix("--"): text for name, text in zip(words[::2], words[1::2], strict=True)}


def test_ports_must_not_overlap_or_run_out() -> None:
    with pytest.raises(InvalidRequest, match="overlap"):
        plan(3, Path("x"), BasePorts.from_client(7001, 7003), [])
    with pytest.raises(InvalidRequest, match="65535"):
        plan(3, Path("x"), BasePorts.from_client(7001, 8001, 65534), [])


def test_a_taken_port_is_named() -> None:
    with socket.create_server(("127.0.0.1", 0)) as other:
        port = other.getsockname()[1]
        with pytest.raises(InvalidRequest, match=f"port {port} is taken"):
            check_ports([LocalMember(1, port, 0, 0, ())])


def test_data_of_another_size_is_refused(tmp_path: Path) -> None:
    data = tmp_path / "data"
    check_directories(data, 3)
    assert data.is_dir()
    for number in (1, 2, 3):
        (data / f"node{number}").mkdir()
    check_directories(data, 3)
    with pytest.raises(InvalidRequest, match="--members 3, or another directory"):
        check_directories(data, 5)


@pytest.mark.parametrize(
    ("found", "wanted", "name"),
    [
        ("redis", "redis", ""),
        ("counter", "examples.counter:Counter", ""),
        ("redis", "examples.counter:Counter", "counter"),
        ("counter", "redis", "redis"),
        ("counter", "examples.bank:Bank", "bank"),
    ],
)
def test_data_of_another_machine_is_refused(tmp_path: Path, found: str, wanted: str, name: str) -> None:
    members = plan(3, tmp_path, BasePorts.from_client(7001), [])
    write_data(members, found)
    if not name:
        check_owner(tmp_path, members, wanted)
    else:
        with pytest.raises(InvalidRequest, match=rf"state machine '{found}', not of '{name}'.*--data"):
            check_owner(tmp_path, members, wanted)


def test_data_of_a_cluster_with_other_ports_is_refused(tmp_path: Path) -> None:
    """For example after "port 7001 is taken": the directory is then often that of the other cluster."""
    write_data(plan(3, tmp_path, BasePorts.from_client(7101), []), "redis")
    with pytest.raises(InvalidRequest, match=r"peer ports from 8101 on, not from 8001.*--data"):
        check_owner(tmp_path, plan(3, tmp_path, BasePorts.from_client(7001), []), "redis")


def write_data(members: list[LocalMember], machine: str) -> None:
    files = Files()
    for member in members:
        settings = load(None, {}, as_flags(member.flags))
        began = origin_from_settings(settings)
        store(files, settings.node.data_dir, began)
        store_identity(files, settings.node.data_dir, Owner(began.cluster_id, member.number, machine), 1, 1)


def test_unusable_data_is_refused(tmp_path: Path) -> None:
    (tmp_path / "file").touch()
    with pytest.raises(InvalidRequest, match=r"cannot be used: .*--data"):
        check_directories(tmp_path / "file" / "data", 3)


# ---- processes ----


class Watched:
    """A LocalCluster of scripts; its log can be waited for."""

    def __init__(self, *scripts: str, out: io.StringIO | None = None) -> None:
        members = [LocalMember(number, 1, 1, 1, ("-c", script)) for number, script in enumerate(scripts, 1)]
        self._out = out or io.StringIO()
        console = Console(file=self._out, soft_wrap=True)
        self.cluster = LocalCluster(members, console, command=(sys.executable,), is_verbose=True)
        self.code: int | None = None

    @property
    def log(self) -> str:
        return self._out.getvalue()

    async def run(self) -> None:
        self.code = await self.cluster.run()

    async def run_until(self, *texts: str, number: signal.Signals = signal.SIGINT) -> None:
        """Run until all texts are in the log. Then send a signal, and wait for the end."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self.run)
            for text in texts:
                await self.wait_for(text)
            os.kill(os.getpid(), number)

    async def wait_for(self, text: str) -> None:
        await let_run_until(f"{text!r} is in the log", lambda: text in self.log)


@pytest.mark.slow
async def test_stop_on_a_signal_and_all_end_well() -> None:
    watched = Watched(POLITE, POLITE)
    await watched.run_until("member 1 | ready", "member 2 | ready", number=signal.SIGTERM)
    assert watched.code == 0
    assert "SIGTERM: stopping all members" in watched.log
    assert "member 1 | ended with exit code 0" in watched.log
    assert "member 2 | ready" in watched.log


@pytest.mark.slow
async def test_a_member_that_is_stopped_during_its_start_ends_well() -> None:
    watched = Watched("import signal; print('ready', flush=True); signal.pause()", POLITE)
    await watched.run_until("member 1 | ready", "member 2 | ready")
    assert watched.code == 0
    assert "member 1 | ended during its start" in watched.log


@pytest.mark.slow
async def test_a_member_that_ends_is_told_and_not_restarted() -> None:
    watched = Watched("print('[red]no[/red] port'); raise SystemExit(3)", POLITE)
    await watched.run_until("ended with exit code 3. The lines above say why", "ready")
    assert watched.code == 1
    assert "member 1 | [red]no[/red] port" in watched.log  # markup in a log line is text


@pytest.mark.slow
async def test_a_member_that_was_killed_by_hand_is_no_failure() -> None:
    watched = Watched("import os; os.kill(os.getpid(), 9)", POLITE)
    await watched.run_until("member 1 | was killed by SIGKILL", "member 2 | ready")
    assert watched.code == 0


async def test_the_end_of_the_last_member_is_the_end() -> None:
    watched = Watched("print('no newline', end='')", "import os; os.kill(os.getpid(), 9)")
    with trio.fail_after(60):
        await watched.run()
    assert watched.code == 1
    assert "member 1 | no newline" in watched.log
    assert "member 2 | was killed by SIGKILL. To start it again:" in watched.log
    assert "raftkv serve -c" in watched.log


async def test_when_nobody_reads_the_output_all_members_stop() -> None:
    class Gone(io.StringIO):
        def write(self, text: str) -> int:
            raise OSError(errno.EIO, text)

    watched = Watched(POLITE, out=Gone())
    with trio.fail_after(60):
        await watched.run()
    assert watched.code == 0


@pytest.mark.slow
async def test_a_slow_start_is_announced_when_it_ends(monkeypatch) -> None:
    watched = Watched(POLITE)
    monkeypatch.setattr("raftkv.cli.local_cluster.START_SECONDS", 0)
    monkeypatch.setattr(LocalCluster, "_takes_writes", lambda _: "not ready yet" in watched.log)
    await watched.run_until("raftkv is not ready yet", "raftkv is ready")
    assert watched.log.count("raftkv is ready") == 1


@pytest.mark.long
async def test_reload_survives_a_file_name_that_is_not_utf_8(tmp_path, nursery) -> None:
    saved: list[str] = []

    async def save_until_noticed(name: str) -> None:
        while name not in saved:
            (tmp_path / name).write_text("")
            await trio.sleep(0.2)  # the watcher reports changes only after a pause

    nursery.start_soon(watch_sources, [tmp_path], saved.append)
    with trio.fail_after(60):
        await save_until_noticed("first.py")
        (tmp_path / os.fsdecode(b"caf\xe9.txt")).touch()
        await save_until_noticed("second.py")


async def test_a_second_signal_kills() -> None:
    watched = Watched(STUBBORN)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(watched.run)
        await watched.wait_for("ready")
        os.kill(os.getpid(), signal.SIGINT)
        await watched.wait_for("stopping all members")
        os.kill(os.getpid(), signal.SIGINT)
    assert watched.code == 1
    assert "was killed by SIGKILL" in watched.log


PARENT = """
import sys, trio
from rich.console import Console
from raftkv.cli.local_cluster import LocalCluster, LocalMember

member = LocalMember(1, 1, 1, 1, (sys.argv[1],))
trio.run(LocalCluster([member], Console(soft_wrap=True), command=(sys.executable,)).run)
"""


@pytest.mark.long
async def test_members_do_not_outlive_a_killed_parent(tmp_path: Path) -> None:
    script = tmp_path / "member.py"
    script.write_text("import os; print('pid', os.getpid(), flush=True)\n" + STUBBORN)
    command = [sys.executable, "-c", PARENT, str(script)]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as parent:
        assert parent.stdout is not None
        member = next(int(line.split()[-1]) for line in parent.stdout if "pid" in line)
        parent.kill()
    await let_run_until("the member has ended", lambda: not is_running(member))


def is_running(pid: int) -> bool:
    try:
        state = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0]
    except FileNotFoundError, ProcessLookupError:
        return False
    return state != "Z"  # dead, and its new parent has not asked yet


def test_groups_can_be_added_to_the_data_but_not_cut_anew(tmp_path: Path) -> None:
    members = plan(3, tmp_path, BasePorts.from_client(7001), [], 2)
    loaded = [load(None, {}, as_flags(member.flags)) for member in members]
    assert [(each.cluster.group, len(each.cluster.members)) for each in loaded] == [(1, 3)] * 3 + [(2, 1)] * 3
    for each in loaded:
        store(Files(), each.node.data_dir, ClusterOrigin("c", {}, group=each.cluster.group))
    check_directories(tmp_path, 3, 2)
    check_directories(tmp_path, 3, 3)
    for nodes, groups in ((3, 1), (6, 1), (2, 3)):
        with pytest.raises(InvalidRequest, match="--members 3 --shards 2, or another directory"):
            check_directories(tmp_path, nodes, groups)
    for number in (4, 5, 6):
        (tmp_path / f"node{number}" / "REMOVED").touch()
    check_directories(tmp_path, 3, 1)


def test_the_line_has_the_leader_of_each_group() -> None:
    well, lost = named(status(1, leader=1)), {"member 2": NotSent("127.0.0.1:7002", "Connection refused")}
    assert summary_of_groups({1: well}) == summary_of(well)
    line = "shard 1: member 1 leads; shard 2: no leader, member 2 does not answer"
    assert summary_of_groups({1: well, 2: lost}) == (line, False)

"""``raftkv backup`` and ``raftkv restore``: copied from a fake member, which holds a real snapshot's bytes."""

import shlex
from collections.abc import Callable
from pathlib import Path

import pytest
from typer.testing import CliRunner, Result

from raftkv.archive import acknowledged
from raftkv.archive import backup as backup_module
from raftkv.cli.commands import app
from raftkv.client import sync_connection
from raftkv.errors import InvalidRequest, NotDone, StorageCorrupt
from tests.cli.fake_member import GONE, HELLO, in_turn, member, status
from tests.datadir.directories import add_snapshot
from tests.support.tool_clock import use_virtual_clock
from tests.support.waiting import TIMEOUT_S

LEADS = status(1, leader=1, commit=7, applied=7)
CURRENT = {"HELLO": HELLO, "RAFT.STATUS": LEADS, "RAFT.STALENESS": 1}


@pytest.fixture
def content(tmp_path: Path) -> bytes:
    return add_snapshot(tmp_path / "member").read_bytes()


@pytest.fixture(autouse=True)
def small_chunks(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(backup_module, "READ_BYTES", 1000)
    use_virtual_clock(monkeypatch)
    # A liveness check could overtake the command that it watches.
    monkeypatch.setattr(sync_connection, "LOOK_S", TIMEOUT_S)


def holding(content: bytes, size: int | None = None) -> Callable[[list[str]], object]:
    """Replies to RAFT.SNAPSHOT, as a member gives them that has a snapshot with this content. `size`: the size that the
    member names, if it is wrong."""

    def reply(command: list[str]) -> object:
        match command[1:]:
            case ["NOW"]:
                return 7
            case ["LIST"]:
                return [{"index": 9, "bytes": 1}, {"index": 7, "bytes": len(content) if size is None else size}]
            case ["READ", "7", offset, length]:
                return content[int(offset) : int(offset) + int(length)]
        return Exception(f"ERR what is {command}?")

    return reply


def run(*arguments: object) -> Result:
    """Errors that main would show are raised."""
    result = CliRunner().invoke(app, [str(each) for each in arguments])
    if result.exception is not None and not isinstance(result.exception, SystemExit):
        raise result.exception
    return result


def test_a_backup_is_the_snapshot_byte_for_byte(tmp_path: Path, content: bytes) -> None:
    file = tmp_path / "b.raftkv"
    with member({**CURRENT, "RAFT.SNAPSHOT": holding(content)}) as address:
        result = run("backup", address, file)
    assert result.exit_code == 0
    assert file.read_bytes() == content
    assert "index 7 of term 3" in result.output
    assert result.stderr == ""  # no bars and spinners where nobody looks
    verified = run("backup", "--verify", file)
    assert verified.output == result.output
    for told in (
        "cluster       c1",
        "redis of version 2",
        "2023-11-14 22:13:20 UTC",
        "1=h1:8001, 2=h2:8001, 3=h3:8001",
    ):
        assert told in verified.output


def test_a_file_that_is_there_is_kept_unless_forced(tmp_path: Path, content: bytes) -> None:
    file = tmp_path / "b.raftkv"
    file.write_text("dear")
    with member({**CURRENT, "RAFT.SNAPSHOT": holding(content)}) as address:
        with pytest.raises(InvalidRequest, match="exists already"):
            run("backup", address, file)
        assert file.read_text() == "dear"
        assert run("backup", address, file, "--force").exit_code == 0
    assert file.read_bytes() == content


def test_a_member_is_waited_for_until_it_has_the_writes_from_before_the_backup(tmp_path: Path, content: bytes) -> None:
    seen: list[list[str]] = []
    lagging = {**CURRENT, "RAFT.STALENESS": in_turn(None, 900, 900, 1), "RAFT.SNAPSHOT": holding(content)}
    with member(lagging, seen) as address:
        assert run("backup", address, tmp_path / "b").exit_code == 0
    names = [command[0] for command in seen if command[0] not in ("HELLO", "RAFT.STATUS")]
    assert names[:5] == [*["RAFT.STALENESS"] * 4, "RAFT.SNAPSHOT"]


def test_a_backup_does_not_wait_for_an_entry_that_is_only_announced(tmp_path: Path, content: bytes) -> None:
    """This is the leader's status while the disks of both followers hang."""
    leader = {**CURRENT, "RAFT.STATUS": status(1, leader=1, commit=8, applied=7), "RAFT.SNAPSHOT": holding(content)}
    with member(leader) as address:
        assert run("backup", address, tmp_path / "b").exit_code == 0


UNCONFIRMED = {
    "has no leader": {"RAFT.STATUS": status(2, leader=None, applied=7), "RAFT.STALENESS": None},
    "has not caught up": {"RAFT.STALENESS": 60_000},  # also a deposed leader that has not heard of it
    r"needs \+raft.staleness": {"RAFT.STALENESS": Exception("NOPERM this user has no permissions")},
}


@pytest.mark.slow
@pytest.mark.parametrize("why", UNCONFIRMED)
def test_a_member_that_may_lack_writes_gives_only_a_partial_backup(tmp_path, content, monkeypatch, why) -> None:
    monkeypatch.setattr(acknowledged, "CATCH_UP_S", 0.1)
    file = tmp_path / "b"
    file.write_text("dear")
    with member({**CURRENT, "RAFT.SNAPSHOT": holding(content), **UNCONFIRMED[why]}) as address:
        with pytest.raises(NotDone, match=f"{why}.*No backup was made.*--partial"):
            run("backup", address, file, "--force")
        assert file.read_text() == "dear"
        assert run("backup", address, file, "--force", "--partial").exit_code == 0
    verified = run("backup", "--verify", file)
    assert "partial backup is sound" in verified.output
    assert "the newest writes may be missing" in verified.stderr
    assert sorted(path.name for path in tmp_path.iterdir()) == ["b", "member"]


def flipped(content: bytes, place: int) -> bytes:
    changed = bytearray(content)
    changed[place] ^= 1
    return bytes(changed)


def test_what_came_damaged_is_not_kept(tmp_path: Path, content: bytes) -> None:
    snapshot = holding(flipped(content, 3000))
    with (
        member({**CURRENT, "RAFT.SNAPSHOT": snapshot}) as address,
        pytest.raises(NotDone, match=r"damaged on its way, so no backup was made.*checksum"),
    ):
        run("backup", address, tmp_path / "b")
    assert [path.name for path in tmp_path.iterdir()] == ["member"]


@pytest.mark.long
@pytest.mark.parametrize("why", ["ends early", "not listed", "refused", "gone", "failed"])
def test_a_copy_that_cannot_be_completed_leaves_nothing(tmp_path: Path, content: bytes, why: str) -> None:
    snapshot = holding(content, len(content) + 1)
    whole = holding(content)
    ends: dict[str, Callable[[list[str]], object]] = {
        "ends early": snapshot,
        "not listed": lambda command: [] if command[1] == "LIST" else whole(command),
        "refused": lambda command: Exception("ERR there is no snapshot") if command[2:3] else whole(command),
        "gone": lambda command: GONE if command[2:3] else whole(command),
        "failed": lambda _command: Exception("ERR the snapshot failed: no space"),
    }
    with (
        member({**CURRENT, "RAFT.SNAPSHOT": ends[why]}) as address,
        pytest.raises(NotDone) as caught,
    ):
        run("backup", address, tmp_path / "b")
    assert [path.name for path in tmp_path.iterdir()] == ["member"]
    assert "no backup was made" in str(caught.value).lower()


def test_a_place_that_cannot_be_written_to(tmp_path: Path, content: bytes) -> None:
    with (
        member({**CURRENT, "RAFT.SNAPSHOT": holding(content)}) as address,
        pytest.raises(NotDone, match=r"nowhere/b\.part: No such file or directory. No backup was made"),
    ):
        run("backup", address, tmp_path / "nowhere" / "b")


@pytest.mark.slow
@pytest.mark.parametrize("arguments", [[], [":7001"], ["nowhere", "b"], [":7001", "--verify", "pyproject.toml"]])
def test_what_is_wrong_to_ask_is_exit_code_2(arguments: list[str]) -> None:
    assert run("backup", *arguments).exit_code == 2


@pytest.mark.slow
@pytest.mark.parametrize("damage", ["flipped", "cut"])
def test_a_damaged_file_is_exit_code_1_for_verify_and_refused_by_restore(
    tmp_path: Path, content: bytes, damage: str
) -> None:
    file, directory = tmp_path / "b", tmp_path / "new"
    file.write_bytes(flipped(content, 4000) if damage == "flipped" else content[:4000])
    result = run("backup", "--verify", file)
    assert result.exit_code == 1
    assert "do not use this file" in result.stderr
    with pytest.raises(StorageCorrupt, match="do not use this file"):
        run("restore", file, "--data", directory)
    assert not directory.exists()


def test_restoring_says_how_to_start(tmp_path: Path, content: bytes) -> None:
    file, table = tmp_path / "b", "1=h1:8001,2=h2:8002"
    file.write_bytes(content)
    lines = run("restore", file, "--id", "2", "--data", tmp_path / "two", "--members", table).output.splitlines()
    assert lines[0].startswith(f"{tmp_path}/two: member 2 of the new cluster ")
    assert lines[0].endswith("with the data as of entry 7")
    data = shlex.quote(f"{tmp_path}/two")
    assert lines[1] == f"start it: raftkv serve --id 2 --data {data} --port 7002 --peer-port 8002 --members {table}"
    assert "--peer-secret-file" in lines[2]
    alone = run("restore", file, "--data", tmp_path / "alone", "--peer-port", "8111", "--cluster-id", "mine").output
    assert "member 1 of the new cluster mine" in alone
    assert alone.endswith("--port 7111 --peer-port 8111 --members 1=127.0.0.1:8111\n")


@pytest.mark.long
@pytest.mark.parametrize(
    "wrong",
    [
        ["--members", "1"],
        ["--members", "x=h:1"],
        ["--members", "0=h:1"],
        ["--members", "1=h:1,1=h:2"],
        ["--members", "1=h:1,2=h:1"],
        ["--members", "1=h"],
        ["--cluster-id", "a b"],
        ["--id", "0"],
    ],
)
def test_members_that_cannot_be_are_exit_code_2(tmp_path: Path, content: bytes, wrong: list[str]) -> None:
    (tmp_path / "b").write_bytes(content)
    assert run("restore", tmp_path / "b", "--data", tmp_path / "new", *wrong).exit_code == 2
    assert not (tmp_path / "new").exists()

"""``raftkv recover`` asks, warns, does nothing without a yes, and leaves a record."""

import errno
import os
import re
import socket
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
from typer.testing import CliRunner, Result

from raftkv.cli import recover as recover_module
from raftkv.cli.commands import app
from raftkv.datadir import origin
from raftkv.datadir.origin import ClusterOrigin
from raftkv.datadir.skip_entry import SkipOperation
from raftkv.errors import InvalidRequest, NotDone
from raftkv.raft.messages import HardState
from raftkv.storage.files import Files
from tests.datadir.directories import CLUSTER, add_log, no_ops, open_log

OWN = "1=h1:8001"


@pytest.fixture
def peer_ports() -> Iterator[dict[int, socket.socket]]:
    """They refuse connections until a test calls `listen`."""
    with socket.socket() as first, socket.socket() as second, socket.socket() as third:
        for sock in (first, second, third):
            sock.bind(("127.0.0.1", 0))
        yield {1: first, 2: second, 3: third}


def address_of(sock: socket.socket) -> str:
    return f"127.0.0.1:{sock.getsockname()[1]}"


@pytest.fixture
def directory(tmp_path: Path, peer_ports: dict[int, socket.socket]) -> Path:
    members = {member: address_of(sock) for member, sock in peer_ports.items()}
    add_log(tmp_path, no_ops(1, 5, term=3), HardState(term=3, vote=2, commit=2))
    origin.store(Files(), str(tmp_path), ClusterOrigin(CLUSTER, members))
    return tmp_path


def last_index(directory: Path) -> int:
    with closing(open_log(directory)) as wal:
        return wal.recovered.last_index


def run(directory: Path, *arguments: str, answer: str | None = None) -> Result:
    return CliRunner().invoke(app, ["recover", str(directory), "--members", *arguments], input=answer)


@pytest.fixture
def on_a_terminal(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(recover_module, "_is_terminal", lambda: True)


def test_it_warns_and_keeps_what_it_did(directory: Path) -> None:
    result = run(directory, OWN, "--yes")
    assert result.exit_code == 0, result.output
    assert "entries 3 to 5 may never have been acknowledged" in result.output
    assert "LOST: every acknowledged write that this member does not have" in result.output
    [record] = directory.glob("RECOVERED-*.txt")
    for told in (
        "member 1 of cluster c1",
        "entry 6 of term 4: members 1=h1:8001",
        "never again  2, 3",
        "voters 1, 2, 3",
    ):
        assert told in record.read_text()
    assert record.read_text() in result.output
    assert str(record) in result.output
    assert "--rebuild" not in result.output
    assert last_index(directory) == 6


def test_other_survivors_are_told_how_to_come_back(directory: Path) -> None:
    result = run(directory, f"{OWN},3=h3:8001", "--yes")
    assert "Start 3 with raftkv serve --rebuild yes --join HOST:PORT, never with their old data" in result.output


@pytest.mark.parametrize(
    ("listening", "listed", "warns"), [((2, 3), (), True), ((2, 3), (2, 3), True), ((1, 2), (), False), ((), (), False)]
)
def test_it_warns_first_of_a_majority_that_listens(directory: Path, peer_ports, listening, listed, warns) -> None:
    for member in listening:
        peer_ports[member].listen()
    members = [OWN, *(f"{member}={address_of(peer_ports[member])}" for member in listed)]
    result = run(directory, ",".join(members), "--yes")
    assert bool(re.match(r".*\(2, 3\) is still listening.* can split the cluster", result.output)) == warns
    assert (result.exit_code, last_index(directory)) == (0, 6)


@pytest.mark.usefixtures("on_a_terminal")
def test_a_yes_is_asked_for(directory: Path) -> None:
    refused = run(directory, OWN, answer="n\n")
    assert (refused.exit_code, last_index(directory)) == (1, 5)
    assert "Nothing was changed" in refused.output
    assert not list(directory.glob("RECOVERED-*"))
    agreed = run(directory, OWN, answer="y\n")
    assert (agreed.exit_code, last_index(directory)) == (0, 6)


def test_piped_it_does_nothing_without_yes(directory: Path) -> None:
    result = run(directory, OWN, answer="y\n")
    assert isinstance(result.exception, InvalidRequest)
    assert "--yes" in str(result.exception)
    assert last_index(directory) == 5


def test_a_report_that_cannot_be_kept_is_shown(directory: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def full(*_: object) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr(Files, "replace_whole", full)
    result = run(directory, OWN, "--yes")
    assert result.exit_code == 0
    assert "Recovered on" in result.output
    assert "Keep this text yourself: it could not be written" in result.output
    assert last_index(directory) == 6


@pytest.mark.parametrize("what", [("--members", OWN), ("--without-entry", "2")])
def test_the_member_can_use_what_root_has_changed(
    directory: Path, what: tuple[str, str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Operators are often root, and the member is not."""
    given: dict[Path, tuple[int, int]] = {}
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    monkeypatch.setattr(os, "chown", lambda path, user, group, **_: given.update({Path(path): (user, group)}))
    result = CliRunner().invoke(app, ["recover", str(directory), *what, "--yes"])
    assert result.exit_code == 0, result.output
    owner = directory.stat()
    assert given == dict.fromkeys([*directory.rglob("*"), directory / "HOLD"], (owner.st_uid, owner.st_gid))


def test_members_are_needed(directory: Path) -> None:
    assert CliRunner().invoke(app, ["recover", str(directory)]).exit_code == 2
    assert run(directory, "1", "--yes").exit_code == 2
    assert last_index(directory) == 5


# ---- an entry is skipped


def skip(directory: Path, index: int, *arguments: str, answer: str | None = None) -> Result:
    command = ["recover", str(directory), "--without-entry", str(index), *arguments]
    return CliRunner().invoke(app, command, input=answer)


def test_skipping_an_entry_says_what_is_lost_and_what_to_do_next(directory: Path) -> None:
    result = skip(directory, 2, "--yes")
    assert result.exit_code == 0, result.output
    assert "will skip entry 2 of term 3, which has:\n  the first entry of a new leader" in result.output
    assert "whether the entry was ever committed" not in result.output
    assert "stop the other members (2, 3)" in result.output
    assert "raftkv recover DIR --without-entry 2" in result.output
    assert '"index":2,"term":3' in (directory / "SKIPPED").read_text()
    again = skip(directory, 2, "--yes")
    assert (again.exit_code, "skips entry 2 already" in again.output) == (0, True)


@pytest.mark.usefixtures("on_a_terminal")
def test_a_yes_is_asked_for_before_an_entry_is_skipped(directory: Path) -> None:
    refused = skip(directory, 4, answer="n\n")
    assert (refused.exit_code, (directory / "SKIPPED").exists()) == (1, False)
    assert "whether the entry was ever committed" in refused.output


def test_a_full_disk_changes_nothing(directory: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def full(*_: object) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr(SkipOperation, "execute", full)
    result = skip(directory, 2, "--yes")
    assert isinstance(result.exception, NotDone)
    assert "No space left on device" in str(result.exception)


def test_only_one_way_out_at_a_time(directory: Path) -> None:
    assert skip(directory, 2, "--members", OWN, "--yes").exit_code == 2
    assert last_index(directory) == 5

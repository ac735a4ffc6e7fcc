"""`raftkv password`: what it leaves for the member, and what it says."""

from pathlib import Path

import pytest

from raftkv.cli import password
from raftkv.cli.commands import app
from raftkv.datadir import origin
from raftkv.errors import InvalidRequest
from raftkv.runtime.security.passwords import fits
from raftkv.storage.files import Files
from tests.support.command_line import CliRunner


@pytest.fixture
def directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Of a member that does not run."""
    monkeypatch.setattr(password, "WAIT_S", 0.0)
    origin.store(Files(), str(tmp_path), origin.ClusterOrigin("c0ffee", {1: "a:1"}))
    return tmp_path


@pytest.mark.slow
def test_only_a_hash_is_left(directory: Path) -> None:
    result = CliRunner().invoke(app, ["password", str(directory)], input="hunter2\n")
    assert (result.exit_code, "not changed yet" in result.output) == (1, True)
    left = (directory / "NEW-PASSWORD").read_text()
    assert "hunter2" not in left + result.output
    assert fits(b"hunter2", left.strip())


def test_the_password_can_be_removed(directory: Path) -> None:
    CliRunner().invoke(app, ["password", str(directory), "--remove"])
    assert (directory / "NEW-PASSWORD").read_text() == "none\n"


def test_what_is_refused(directory: Path, tmp_path_factory: pytest.TempPathFactory) -> None:
    empty = tmp_path_factory.mktemp("empty")
    for where, text in ((empty, "x\n"), (directory, "\n"), (directory, "")):
        result = CliRunner().invoke(app, ["password", str(where)], input=text)
        assert isinstance(result.exception, InvalidRequest)
        assert not (where / "NEW-PASSWORD").exists()

"""`raftkv secret`."""

from pathlib import Path

import pytest

from raftkv.cli.commands import app
from raftkv.errors import InvalidRequest
from tests.support.command_line import CliRunner


def test_it_makes_a_file_and_never_changes_one(tmp_path: Path) -> None:
    file = tmp_path / "new" / "secret"
    done = CliRunner().invoke(app, ["secret", str(file)])
    assert done.exit_code == 0
    assert "peer.secret_file" in done.output
    text = file.read_text()
    assert len(text) == 65
    assert text.strip() not in done.output
    assert file.stat().st_mode & 0o777 == 0o600
    again = CliRunner().invoke(app, ["secret", str(file)])
    assert isinstance(again.exception, InvalidRequest)
    assert file.read_text() == text


@pytest.mark.parametrize("name", ["file/secret", "."])
def test_where_no_file_can_be(tmp_path: Path, name: str) -> None:
    (tmp_path / "file").write_text("")
    assert isinstance(CliRunner().invoke(app, ["secret", str(tmp_path / name)]).exception, InvalidRequest)

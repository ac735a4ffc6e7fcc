"""A false server cannot command the terminal of an operator."""

import sys
from pathlib import Path

import pytest

from raftkv.cli.main import main
from tests.cli.fake_member import HELLO, member, status

CODES = "\x1b[2J\u202e"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("line", "reply"),
    [
        ("status AT", status(1, leader=1, role=CODES)),
        *((line, Exception(f"ERR {CODES}")) for line in ("status AT", "member list --at AT", "backup AT FILE")),
    ],
)
def test_codes_are_shown(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], line: str, reply: object
) -> None:
    with member({"HELLO": HELLO, "RAFT.STATUS": reply, "RAFT.NODE": reply}) as address:
        words = [{"AT": address, "FILE": str(tmp_path / "backup")}.get(word, word) for word in line.split()]
        monkeypatch.setattr(sys, "argv", ["raftkv", *words])
        with pytest.raises(SystemExit):
            main()
    assert r"\x1b[2J\u202e" in "".join(capsys.readouterr())

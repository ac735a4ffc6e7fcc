"""The file with users, as people save it."""

from pathlib import Path

import pytest

from raftkv.redis.registry import COMMANDS
from raftkv.runtime.security import users_file

AS_WRITTEN = "# users\nuser default off\nuser app on >secret ~app:* +@read\nuser b on nopass ~a\u00a0b\n"


def users(path: Path, text: bytes) -> dict[bytes, bytes]:
    path.write_bytes(text)
    return users_file.read(str(path), COMMANDS.get)


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
@pytest.mark.parametrize("line_end", ["\n", "\r\n", "\r"])
def test_users_as_people_save_them(tmp_path: Path, encoding: str, line_end: str) -> None:
    """A no-break space in the name of a key stays."""
    text = AS_WRITTEN.replace("\n", line_end)
    found = users(tmp_path / "users.acl", text.encode(encoding))
    assert found == users(tmp_path / "users.acl", AS_WRITTEN.encode())
    assert found.keys() == {b"default", b"app", b"b"}
    assert "~a\u00a0b ".encode() in found[b"b"]


@pytest.mark.parametrize("line", ["user\u00a0app on", "user app on >secret\u00a0~*", "user app \u00a0on"])
def test_a_no_break_space_between_rules_is_refused(tmp_path: Path, line: str) -> None:
    with pytest.raises(users_file.BadUsersFile, match=r"users.acl:2 has a no-break space \(U\+00A0\)"):
        users(tmp_path / "users.acl", f"# a\u00a0comment\n{line}".encode())


def test_a_file_that_the_cluster_could_not_store_is_refused(tmp_path, monkeypatch):
    monkeypatch.setattr(users_file, "USERS_MAX", 1)
    file = tmp_path / "users.acl"
    file.write_text(f"user a\nuser b\nuser {'c' * (users_file.NAME_BYTES_MAX + 1)}\n")
    with pytest.raises(users_file.BadUsersFile, match=r":3: the name of a user .* can have 1 users"):
        users_file.read(str(file), COMMANDS.get)

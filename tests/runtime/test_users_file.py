"""The file with users, as people save it."""

from __future__ import annotations

from pathlib import Path

import pytest

from raftkv.redis.registry import COMMANDS
from raftkv.runtime import users_file

AS_WRITTEN = "# users\nuser default off\nuser app on >secret ~app:* +@read\nuser b on nopass ~a\u00a0b\n"


def users(path: Path, text: bytes) -> dict[bytes, bytes]:
    path.write_bytes(text)
    return users_file.read(str(path), COMMANDS.get)


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
@pytest.mark.parametrize("line_end", ["\n", "\r\n", "\r"])
@pytest.mark.parametrize("space", [" ", "\u00a0", " \u00a0"])
def test_users_as_people_save_them(tmp_path: Path, encoding: str, line_end: str, space: str) -> None:
    """A no-break space looks like an ordinary one. In the name of a key, it stays."""
    text = AS_WRITTEN.replace(" ", space).replace("\n", line_end)
    found = users(tmp_path / "users.acl", text.encode(encoding))
    assert found == users(tmp_path / "users.acl", AS_WRITTEN.encode())
    assert found.keys() == {b"default", b"app", b"b"}
    assert "~a\u00a0b ".encode() in found[b"b"]

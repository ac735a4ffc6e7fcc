"""The error for a directory of another user names both users, instead of suspecting the disk."""

import errno
import os
import shlex

import pytest

from raftkv.storage.files import storage_failed

DENIED = PermissionError(errno.EACCES, "Permission denied")


@pytest.mark.parametrize("name", ["", "member", "member/wal"])
def test_the_owner_and_the_user_are_named(name, tmp_path, monkeypatch):
    owner = os.geteuid()
    monkeypatch.setattr(os, "geteuid", lambda: owner + 1)
    text = str(storage_failed(str(tmp_path / name), 0, "opening the log", DENIED))
    assert f"{shlex.quote(str(tmp_path))} belongs to user {owner}, but raftkv runs as user {owner + 1}." in text
    assert "check the disk" not in text


def test_the_owner_is_not_told_to_change_the_owner(tmp_path):
    assert "chown" not in str(storage_failed(str(tmp_path), 0, "opening the log", DENIED))

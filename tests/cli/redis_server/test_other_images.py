"""Passwords and volumes that are meant for other images. tests/containers follows the remedies in the real image."""

import os
import shlex
from pathlib import Path
from types import SimpleNamespace

import msgspec
import pytest

from raftkv.cli.redis_server.configuration import translate
from raftkv.cli.redis_server.directives import DirectiveReader
from raftkv.cli.redis_server.other_images import IMAGE_MARKER, check_other_images
from raftkv.datadir import data_directory
from raftkv.errors import InvalidRequest
from raftkv.runtime import shared_settings

STACK = {"REDIS_ARGS": "--save 60 1 --requirepass hunter2"}


class Root:
    """The file system of a container."""

    def __init__(self, path):
        self.path = path

    def create(self, *names):
        """A name that ends with a slash is a directory."""
        for name in names:
            (self.path / os.path.dirname(name)).mkdir(parents=True, exist_ok=True)
            (self.path / name).touch()

    def warnings(self, line="", **env):
        logged = []
        log = SimpleNamespace(warning=lambda _event, **fields: logged.append(fields))
        check_other_images(translate(DirectiveReader(shlex.split(line)).read(), env), env, log, self.path)
        assert "hunter2" not in str(logged)
        return [fields["name"].removeprefix(str(self.path)) for fields in logged]

    def lines_to_add(self, line="", **env):
        with pytest.raises(InvalidRequest, match="Nothing was changed") as raised:
            self.warnings(line, **env)
        message = str(raised.value).replace(str(self.path), "")
        assert "hunter2" not in message
        return [line.strip() for line in message.splitlines() if line.startswith("    ")]


@pytest.fixture
def root(tmp_path, monkeypatch):
    root = Root(tmp_path.resolve())
    root.create("data/", IMAGE_MARKER)
    monkeypatch.chdir(tmp_path / "data")
    return root


def test_the_password_of_redis_stack_is_refused_unless_one_is_given(root):
    assert root.lines_to_add(**STACK) == root.lines_to_add("--dir .", **STACK) == ["--requirepass <your password>"]
    assert root.warnings("--requirepass a", **STACK) == root.warnings("--requirepass ''", **STACK) == []
    assert root.warnings(RAFTKV_CLIENT_REQUIREPASS="a", **STACK) == []


@pytest.mark.parametrize("flags", ["", "--save 60 1", "--requirepass ", '--requirepass "" --hz 5'])
def test_flags_without_a_password_pass(root, flags):
    assert root.warnings(REDIS_ARGS=flags) == []


@pytest.mark.parametrize("name", ["REDIS_PASSWORD", "VALKEY_PASSWORD_FILE", "REDIS_EXTRA_FLAGS"])
def test_a_password_variable_is_refused_unless_a_password_or_none_is_given(root, name):
    env = {name: "--requirepass hunter2"}
    assert root.lines_to_add(**env) == ["--requirepass <your password>"]
    assert root.warnings("--requirepass ''", **env) == []
    assert root.warnings("--requirepass a", **env) == root.warnings(**{name: ""}) == []


@pytest.mark.parametrize(
    ("name", "flags"),
    [
        ("bitnami/", "--dir /bitnami"),
        ("bitnami/valkey/data/", "--dir /bitnami/valkey/data"),
        ("bitnami/redis/data/appendonlydir/file", "--dir /bitnami/redis/data --appendonly yes"),
        ("var/lib/redis/dump.rdb", "--dir /var/lib/redis"),
        ("var/lib/redis/data/appendonly.aof", "--dir /var/lib/redis/data --appendonly yes"),
    ],
)
def test_a_volume_is_refused_unless_dir_is_given(root, name, flags):
    root.create(name)
    assert root.lines_to_add() == [flags]
    assert root.lines_to_add(REDIS_PASSWORD="hunter2") == [flags, "--requirepass <your password>"]
    assert root.warnings("--dir .") == []


def test_the_volume_may_be_the_working_directory(root, monkeypatch):
    root.create("var/lib/redis/dump.rdb")
    monkeypatch.chdir(root.path / "var/lib/redis")
    assert root.warnings() == []


def test_var_lib_redis_counts_only_with_redis_files_and_in_the_image(root):
    root.create("var/lib/redis/data/appendonlydir/", "var/lib/redis/cache.rdb")
    assert root.warnings() == []
    assert root.lines_to_add("--dbfilename cache.rdb") == ["--dir /var/lib/redis"]
    (root.path / IMAGE_MARKER).unlink()
    assert root.warnings("--dbfilename cache.rdb") == []


@pytest.mark.parametrize(
    ("password", "default", "starts"),
    [("", None, False), ("hash", None, True), ("hash", b"on nopass", False), ("", b"off", True)],
)
def test_a_member_with_data_starts_only_if_that_demands_a_password(root, password, default, starts):
    assert root.lines_to_add("--cluster-join 127.0.0.1:8002 --peer-port 8001", **STACK)
    root.create(f"data/member/{data_directory.FILE}")
    stored = shared_settings.Remembered(1, {"client.requirepass": password}, default and [(b"default", default)])
    Path("member", shared_settings.FILE).write_bytes(msgspec.json.encode(stored))
    assert root.warnings(**STACK) == ["REDIS_ARGS"] if starts else root.lines_to_add(**STACK)


def test_a_member_that_joins_or_has_data_only_warns_of_a_volume(root):
    root.create("bitnami/redis/data/dump.rdb")
    expected = ["/bitnami/redis/data"]
    assert root.warnings("--cluster-join 127.0.0.1:8002 --peer-port 8001") == expected
    assert list(Path().iterdir()) == []
    root.create(f"data/member/{data_directory.FILE}")
    assert root.warnings() == expected

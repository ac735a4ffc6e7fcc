"""raftkv can still open data of its released versions: a log, a snapshot, a backup and an archive.

`tests/data/` has one small example of each (`old_data.py`), in a directory with the name of the commit that wrote them.
The log directory needs both its snapshot and the entries after it.
"""

import json
import shutil
from pathlib import Path
from typing import Any

import pytest

from raftkv.machine.undo import WRITES_UNDONE
from raftkv.redis.engine.versions import NEWEST
from tests.integration.cluster import Client, Member, ReplyError, free_ports, wait_until
from tests.integration.old_data import answer, read_keys
from tests.integration.test_backup import raftkv
from tests.support.archives import restored
from tests.support.releases import data_of, releases_since
from tests.support.undos import stopped

pytestmark = pytest.mark.processes


@pytest.fixture(params=releases_since("0.1.0", pytest.mark.long))
def old(request: pytest.FixtureRequest) -> Path:
    """The data of one released version."""
    return data_of(request.param)


def read_at_that_time(client: Client, old: Path, part: str = "") -> dict[str, Any]:
    """Return the keys in `read.json`, or those with `part` in their names. Each payload has its present form."""
    found = {name: about for name, about in read_json(old)["keys"].items() if part in name}
    for about in found.values():
        client("RESTORE", "copy", 0, bytes.fromhex(about["dump"]))
        about["dump"] = client("DUMP", "copy").hex()
        client("DEL", "copy")
    return found


def read_json(old: Path) -> Any:
    return json.loads((old / "read.json").read_text("utf-8"))


def started(directory: Path, *argv: str) -> Member:
    port, peer_port = free_ports(2)
    member = Member(1, port, peer_port, directory, list(argv))
    member.start()
    wait_until("the member leads", lambda: (member.status() or {}).get("role") == "leader")
    return member


def assert_has_everything(client: Client, old: Path) -> None:
    """The replies of exactly-once sessions are part of the old data. Their commands are not executed again."""
    assert read_keys(client) == read_at_that_time(client, old)
    for argv, reply in read_json(old)["replies"]:
        assert answer(client, [arg.encode("latin-1") for arg in argv]) == reply, argv


@pytest.mark.parametrize("is_rewound", [False, pytest.param(True, marks=pytest.mark.long)])
def test_a_log_and_a_snapshot_open(old: Path, tmp_path: Path, is_rewound: bool) -> None:
    shutil.copytree(old / "log", tmp_path / "data")
    read = read_json(old)
    member = started(tmp_path, "--members", read["members"], "--peer-advertise", read["members"].partition("=")[2])
    try:
        with member.client() as client:
            if is_rewound:
                wait_until("the upgrade is finalized", lambda: member.status()["machine_version_effective"] == NEWEST)
                with pytest.raises(ReplyError, match=WRITES_UNDONE):
                    client(*stopped("redis.call('FLUSHALL')"))
            assert_has_everything(client, old)
    finally:
        member.kill()


@pytest.mark.long
def test_a_backup_is_restored(old: Path, tmp_path: Path) -> None:
    raftkv("restore", old / "backup.raftkv", "--id", 1, "--data", tmp_path / "data", "--peer-port", 1)
    member = started(tmp_path, "--members", "1=127.0.0.1:1", "--peer-advertise", "127.0.0.1:1")
    try:
        with member.client() as client:
            found = {name: about for name, about in read_keys(client).items() if ":snapshot:" in name}
            assert found == read_at_that_time(client, old, ":snapshot:")
    finally:
        member.kill()


@pytest.mark.long
@pytest.mark.parametrize("version", releases_since("0.3.0"))
def test_an_archive_is_restored(version: str, tmp_path: Path) -> None:
    archive = data_of(version) / "archive"
    assert "log:fields: HPERSIST" in raftkv("history", archive, "--keys", "*:fields")
    with restored(tmp_path / "new", archive) as client:
        assert_has_everything(client, data_of(version))

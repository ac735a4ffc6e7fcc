"""Released data with JSON, indexes, a prefix and a user's extension gives the same replies (`old_extensions.py`)."""

import json
import shlex
import shutil

import pytest

from tests.integration.cluster import wait_until
from tests.integration.old_data import answer
from tests.integration.old_extensions import EXTENSION, PREFIX
from tests.integration.old_groups import two_groups, wait_connected
from tests.support.archives import restored
from tests.support.releases import LAST_RELEASE, data_of, releases_since

pytestmark = [pytest.mark.processes, pytest.mark.long]


@pytest.fixture(params=releases_since("0.5.0", pytest.mark.deep, unmarked=["0.5.0", LAST_RELEASE]))
def release(request):
    return request.param


@pytest.fixture
def replies(release, tmp_path):
    """Unpacks the data, and returns what its release has replied."""
    shutil.unpack_archive(data_of(release) / "extensions.zip", tmp_path)
    return json.loads((tmp_path / "read.json").read_text("utf-8"))


def assert_replies(client, replies):
    def reply_to(line):
        reply = answer(client, shlex.split(line))
        return None if reply.startswith("LOADING") else reply

    for line, expected in replies.items():
        assert wait_until("the index is built", lambda line=line: reply_to(line)) == expected, line


def test_the_data_directories_open(release, replies, tmp_path):
    with two_groups(tmp_path) as members:
        for member in members:
            member.start(*EXTENSION)
        wait_connected(*members)
        with members[1].client() as client:
            assert_replies(client, replies)
            search = ("FT.SEARCH", "log-docs", "@tags:{y} shoes|boots", "NOCONTENT")
            in_dialect_2 = client(*search, "DIALECT", 2)
            wait_until("the upgrade is finalized", lambda: client(*search, "DIALECT", 1) != in_dialect_2)
            assert client(*search) == client(*search, "DIALECT", 2 if release == "0.5.0" else 1)
            assert client("WALLET.DEPOSIT", f"{PREFIX}log:account", 1, "upgraded") == 121
            members[0].kill()
            assert client("SET", f"{PREFIX}new", "in shard 2") == b"OK"


def test_the_backup_is_restored(replies, tmp_path):
    with restored(tmp_path / "new", tmp_path / "backup.raftkv", *EXTENSION, serve=EXTENSION) as client:
        assert_replies(client, {line: reply for line, reply in replies.items() if "snapshot" in line})


def test_the_archive_is_restored(replies, tmp_path):
    with restored(tmp_path / "new", tmp_path / "archive", *EXTENSION, serve=EXTENSION) as client:
        assert_replies(client, replies)

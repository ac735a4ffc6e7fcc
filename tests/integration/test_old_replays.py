"""A released log replays with the schemas, migrations, work limits and effect IDs of its release (`old_replays.py`)."""

import json
import shutil

import pytest

from tests.integration.old_data import answer
from tests.integration.old_replays import MACHINES, alone
from tests.support.releases import data_of, releases_since
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.processes, pytest.mark.long]


def assert_replays(tmp_path, release, name):
    shutil.unpack_archive(data_of(release) / "replays.zip", tmp_path)
    expected = json.loads((tmp_path / name / "read.json").read_text("utf-8"))
    for source in ("the released log", "a new snapshot"):
        with alone(tmp_path / name, MACHINES[name]) as cluster, cluster.wait_leader().client(60) as client:
            wait_until("no effect is pending", lambda: not cluster.wait_leader().status()["outbox"])
            assert {line: answer(client, line.split()) for line in expected} == expected, source
            client("RAFT.SNAPSHOT", "NOW")


@pytest.mark.parametrize("release", releases_since("0.6.0"))
def test_schemas_and_migrations(tmp_path, release):
    assert_replays(tmp_path, release, "ledger")


@pytest.mark.parametrize("release", releases_since("0.6.0"))
def test_work_limits(tmp_path, release):
    assert_replays(tmp_path, release, "limits")


@pytest.mark.parametrize("release", releases_since("0.10.0"))
def test_effects_results_and_timers(tmp_path, release):
    assert_replays(tmp_path, release, "courier")

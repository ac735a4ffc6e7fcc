"""A released log replays with the schemas, migrations and work limits of its release (`old_replays.py`)."""

import json
import shutil
from pathlib import Path

import pytest

from tests.integration.old_data import answer
from tests.integration.old_replays import MACHINES, alone

pytestmark = [pytest.mark.processes, pytest.mark.long]

DATA = Path(__file__).parent.parent / "data"


@pytest.mark.parametrize("name", MACHINES)
@pytest.mark.parametrize("release", ["906ae97a", "1b0beb6d", "a7aabdea", "5546a5f1"])
def test_the_replay_gives_the_acknowledged_data(tmp_path, release, name):
    shutil.unpack_archive(DATA / release / "replays.zip", tmp_path)
    expected = json.loads((tmp_path / name / "read.json").read_text("utf-8"))
    for source in ("the released log", "a new snapshot"):
        with alone(tmp_path / name, MACHINES[name]) as cluster, cluster.wait_leader().client(60) as client:
            assert {line: answer(client, line.split()) for line in expected} == expected, source
            client("RAFT.SNAPSHOT", "NOW")

"""`raftkv-server` opens the directories that its releases left after a clean stop or a kill (`old_volume.py`)."""

import shutil
from contextlib import closing

import pytest

from tests.cli.redis_server.data.volume import Volume
from tests.integration.old_volume import FLAGS
from tests.support.releases import data_of, releases_since

pytestmark = [pytest.mark.processes, pytest.mark.redis]


@pytest.mark.parametrize("folder", FLAGS)
@pytest.mark.parametrize("release", releases_since("0.12.0", pytest.mark.long))
def test_it_opens_and_goes_back_to_redis(tmp_path, release, folder):
    upgrade_and_go_back(tmp_path, data_of(release) / "volume.zip", folder)


@pytest.mark.parametrize("folder", FLAGS)
@pytest.mark.parametrize("release", releases_since("0.13.0", pytest.mark.long))
def test_after_a_kill_it_has_the_writes_that_its_dump_lacks(tmp_path, release, folder):
    upgrade_and_go_back(tmp_path, data_of(release) / "killed-volume.zip", folder)
    assert b"before the save" in (tmp_path / "old" / folder / "dump.rdb").read_bytes()


def upgrade_and_go_back(tmp_path, archive, folder):
    shutil.unpack_archive(archive, tmp_path / "old")
    with closing(Volume(tmp_path)) as volume:
        shutil.copytree(tmp_path / "old" / folder, volume.path, dirs_exist_ok=True)
        server = volume.server(*FLAGS[folder]).ready()
        assert server("MGET", "imported", "written") == [b"from Redis", b"by the release"]
        server("SET", "written", "after the upgrade")
        server.stop()
        redis = volume.redis(*FLAGS[folder]).ready()
        assert redis("MGET", "imported", "written") == [b"from Redis", b"after the upgrade"]

"""`raftkv-server` opens the directories that its releases left after a clean stop (`old_volume.py`)."""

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
    shutil.unpack_archive(data_of(release) / "volume.zip", tmp_path / "old")
    with closing(Volume(tmp_path)) as volume:
        shutil.copytree(tmp_path / "old" / folder, volume.path, dirs_exist_ok=True)
        server = volume.server(*FLAGS[folder]).ready()
        assert server("MGET", "imported", "written") == [b"from Redis", b"by the release"]
        server("SET", "written", "after the upgrade")
        server.stop()
        redis = volume.redis(*FLAGS[folder]).ready()
        assert redis("MGET", "imported", "written") == [b"from Redis", b"after the upgrade"]

from contextlib import closing

import pytest

from tests.cli.redis_server.data.volume import Volume


@pytest.fixture
def volume(tmp_path):
    with closing(Volume(tmp_path)) as made:
        yield made

"""Random sequences of each family on a cluster and on a real redis-server, in each mode of side_by_side.py.

This test always uses the same few sequences. `make differential` runs many more.
"""

from collections.abc import Iterator

import pytest

from tests.redis_machine.changed_cases import differences
from tests.redis_machine.differential import FAMILIES
from tests.redis_machine.long_differential import play_random
from tests.redis_machine.servers import REDIS_7
from tests.redis_machine.side_by_side import MODES, Mode
from tests.redis_machine.words import DATABASES
from tests.support.redis_server import start_redis_server

pytestmark = [pytest.mark.redis, pytest.mark.long]


@pytest.fixture(scope="module")
def redis_port() -> Iterator[int]:
    with start_redis_server("--databases", str(DATABASES), "--hz", "500") as port:
        yield port


def test_changed_cases_have_the_same_replies(redis_port: int) -> None:
    assert not list(differences(redis_port, count=300, seed=1))


@pytest.mark.parametrize("mode", MODES, ids=lambda mode: mode.name)
@pytest.mark.parametrize("family", FAMILIES)
def test_raftkv_and_redis_give_the_same_replies(redis_port: int, family: str, mode: Mode) -> None:
    tally = play_random(redis_port, REDIS_7, mode, family, MODES.index(mode), 12)
    assert not tally.failures, "\n".join(tally.failures)

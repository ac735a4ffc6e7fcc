"""The machine serves waiting clients as a real redis-server does. See waiting.py."""

from collections.abc import Iterator

import pytest

from tests.redis_machine.waiting import ClusterSide, MachineSide, RealSide, play_all
from tests.redis_machine.waiting_streams import draw_group_step, draw_stream_step
from tests.support.redis_server import start_redis_server

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def redis_port() -> Iterator[int]:
    with start_redis_server() as port:
        yield port


@pytest.mark.long
def test_clients_are_served_as_by_a_redis_server(redis_port: int) -> None:
    _, served = play_all(range(100), MachineSide, lambda: RealSide(redis_port))
    assert served > 500


@pytest.mark.long
@pytest.mark.parametrize("at", [1, 2], ids=["leader", "follower"])
def test_a_cluster_serves_clients_in_the_same_order(redis_port: int, at: int) -> None:
    _, served = play_all(range(100, 110), lambda: ClusterSide(at), lambda: RealSide(redis_port))
    assert served > 50


@pytest.mark.long
def test_consumers_of_streams_are_served_as_by_a_redis_server(redis_port: int) -> None:
    _, served = play_all(range(40), MachineSide, lambda: RealSide(redis_port), draw=draw_group_step)
    assert served > 120


@pytest.mark.parametrize("at", [1, pytest.param(2, marks=pytest.mark.long)], ids=["leader", "follower"])
@pytest.mark.redis
def test_a_cluster_serves_readers_and_consumers_of_streams(redis_port: int, at: int) -> None:
    """The steps also have XREAD. Only the member that such a client is connected to knows that it waits."""
    _, served = play_all(range(6), lambda: ClusterSide(at), lambda: RealSide(redis_port), draw=draw_stream_step)
    assert served > 30

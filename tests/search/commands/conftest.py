import pytest

from tests.search.commands.shop import connect, open_shop


@pytest.fixture(scope="module", params=[1, 2], ids=["one shard", "two shards"])
def shared_shop(request):
    """For tests that change nothing."""
    with open_shop(request.param) as cluster:
        yield cluster


@pytest.fixture(scope="module", params=[2, 3], ids=["RESP2", "RESP3"])
def reader(shared_shop, request):
    with connect(shared_shop, request.param) as client:
        yield client


@pytest.fixture
def shop():
    with open_shop(2) as cluster:
        yield cluster


@pytest.fixture
def client(shop):
    with connect(shop) as made:
        yield made

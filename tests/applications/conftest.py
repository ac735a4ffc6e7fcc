"""Servers that are killed in the middle of each test, and a table of all accounts at the end.

With the option `--groups`, the data is in group 2, whose leader is killed, and applications use members of group 1.
`--spread` is the same, but the database is spread over both groups. The tests with the mark `whole` then give way to
those with the mark `spread`, which show how their libraries are refused.
`--prefix` is like `--groups`, beside a sharded prefix whose slots are moving when the leader is killed.
`--backlog` runs test_backlogs.py instead of the other tests, and can be combined with these options.
"""

from collections.abc import Callable, Iterator
from typing import Any

import pytest

from tests.applications.failover import PATIENCE_S, Failover, Members, RedisServer
from tests.integration.cluster import Client
from tests.integration.groups import GroupedCluster
from tests.support.waiting import wait_until

_ACCOUNTS: list[str] = []
_OWN_SERVER_LIVES = {"failover": "follower", "own": 1, "dies": "another"}
"""The values of parameters with which an application does not lose its own server."""


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--groups", action="store_true", help="keep the data in group 2, and connect to group 1")
    parser.addoption("--spread", action="store_true", help="spread the data over two groups, and connect to group 1")
    parser.addoption("--prefix", action="store_true", help="like --groups, beside a spread prefix whose slots move")
    parser.addoption("--backlog", action="store_true", help="compare library calls on long queues with redis-server")


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """With two groups, an application's own server is never the one that dies."""
    layout = _layout_of(config)
    unfit = "whole" if layout == "spread" else "spread"

    def fits(item: pytest.Item) -> bool:
        if bool(item.get_closest_marker("backlog")) != config.getoption("--backlog", default=False):
            return False
        fits_groups = _own_server_lives(item) and not item.get_closest_marker("own_cluster")
        return not item.get_closest_marker(unfit) and (not layout or fits_groups)

    config.hook.pytest_deselected(items=[item for item in items if not fits(item)])
    items[:] = filter(fits, items)


def _layout_of(config: pytest.Config) -> str:
    """The name of the option that was given. Empty: there is one group."""
    return next((name for name in ("groups", "spread", "prefix") if config.getoption(f"--{name}", default=False)), "")


def _own_server_lives(item: pytest.Item) -> bool:
    given = item.callspec.params if hasattr(item, "callspec") else {}
    return all(given.get(name, value) == value for name, value in _OWN_SERVER_LIVES.items())


def pytest_configure(config: pytest.Config) -> None:
    """The warnings of the libraries are not ours."""
    config.addinivalue_line("filterwarnings", "ignore")
    config.addinivalue_line("markers", "backlog: runs only with --backlog")
    config.addinivalue_line("markers", "whole: needs a whole database")
    config.addinivalue_line("markers", "spread: needs a spread database")
    config.addinivalue_line("markers", "own_cluster: is the same with every option, so it runs only without one")


@pytest.fixture(scope="session")
def sizes(pytestconfig: pytest.Config) -> tuple[int, ...]:
    """How many members each group has."""
    return (3, 3) if _layout_of(pytestconfig) else (3,)


@pytest.fixture(scope="session")
def layout(pytestconfig: pytest.Config) -> str:
    return _layout_of(pytestconfig)


@pytest.fixture(scope="module")
def running(tmp_path_factory: pytest.TempPathFactory, sizes: tuple[int, ...], layout: str) -> Iterator[Members]:
    with GroupedCluster(tmp_path_factory.mktemp("cluster"), sizes) as cluster:
        yield Members(cluster, layout)


@pytest.fixture(scope="session")
def redis_server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RedisServer]:
    server = RedisServer(tmp_path_factory.mktemp("redis"))
    server.start()
    yield server
    server.kill()


@pytest.fixture(params=["follower", "leader", "redis"])
def failover(request: pytest.FixtureRequest) -> Iterator[Failover]:
    """The application is connected to a follower, to the leader that dies, or to a redis-server that dies. The last one
    shows whether a fault is one of raftkv. At a follower, the application gets no error at all."""
    made: Failover
    if request.param == "redis":
        server: RedisServer = request.getfixturevalue("redis_server")
        made = Failover(server, server, lambda: wait_until("redis-server answers", server.status, PATIENCE_S))
        made.wait_ready()
    else:
        members: Members = request.getfixturevalue("running")
        leader, follower, *_ = members.wait_ready()
        made = Failover(
            leader, leader if request.param == "leader" else follower, members.wait_ready, members.resharding
        )
    with Client(made.port) as client:
        client("FLUSHALL")
    yield made
    assert made.is_own or not made.errors


@pytest.fixture
def report(request: pytest.FixtureRequest) -> Callable[[object], None]:
    """Add a line to the table of accounts."""
    return lambda account: _ACCOUNTS.append(f"{request.node.name}: {account}")


def pytest_terminal_summary(terminalreporter: Any) -> None:
    terminalreporter.section("accounts")
    for line in _ACCOUNTS:
        terminalreporter.line(line)

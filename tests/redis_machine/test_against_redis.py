"""Runs every table of cases on a real redis-server too. This shows that the tables themselves are right."""

from collections.abc import Iterator

import pytest

from raftkv.commands.keys import keys_of
from raftkv.commands.replies import Error
from raftkv.redis.registry import COMMANDS, SPECS
from tests.redis_machine.casework import Case, run_on_connection, words
from tests.redis_machine.servers import REDIS_7, Server
from tests.support.cases import CASES, SHARED
from tests.support.redis_server import RespConnection, start_redis_server

pytestmark = pytest.mark.redis


@pytest.fixture(scope="module")
def port() -> Iterator[int]:
    with start_redis_server() as port:
        yield port


@pytest.fixture(scope="module", params=[2, 3], ids=["RESP2", "RESP3"])
def protocol(request: pytest.FixtureRequest) -> int:
    number: int = request.param
    return number


@pytest.mark.slow
@pytest.mark.parametrize("case", SHARED, ids=lambda case: case.name)
def test_case(case: Case, port: int, protocol: int) -> None:
    with RespConnection(port, protocol=protocol) as connection:
        run_on_connection(case, connection, protocol)


def test_the_specs_say_what_redis_7_lacks(port: int) -> None:
    assert Server.at(port) == REDIS_7, "a newer command needs `in_redis=False`, and a newer option its version"


def test_the_keys_of_each_correct_line_are_found() -> None:
    """The rules of users let a line pass if its keys cannot be found. They rely on the command to refuse it."""
    for argv in (words(line) for case in CASES for line, reply in case.steps if not isinstance(reply, Error)):
        spec = COMMANDS.get(argv[0].lower())
        if spec is not None and spec.name != "pfmerge":  # acl/rights.py finds its key in another way
            assert keys_of(spec.meant(argv), argv) is not None, argv


@pytest.mark.slow
def test_every_command_has_a_case() -> None:
    tried = {name for case in CASES for name in case.commands}
    assert tried >= {spec.name for spec in SPECS}

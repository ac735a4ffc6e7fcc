"""A real redis-server, to compare with."""

from collections.abc import Callable, Iterator
from typing import Any

import pytest

from tests.support.redis_server import RespConnection, start_redis_server


@pytest.fixture(scope="module")
def redis_eval() -> Iterator[Callable[..., Any]]:
    """Call ``redis_eval(script, keys, args)`` to run a script on redis-server. An error reply is returned as a
    value."""
    with start_redis_server() as port, RespConnection(port, protocol=2) as connection:

        def run(script: bytes, keys: tuple[bytes, ...] = (), args: tuple[bytes, ...] = ()) -> Any:
            return connection.call(b"EVAL", script, b"%d" % len(keys), *keys, *args)

        yield run

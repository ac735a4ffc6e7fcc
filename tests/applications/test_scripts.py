"""The Lua scripts of libraries: raftkv gives the same replies as redis-server, and has the same keys afterwards.

The scripts are found in the files of the installed packages. They are called with simple words, so many calls end with
an error. Its text must be the same, too.
"""

import ast
import re
import sysconfig
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from raftkv.commands.replies import Error
from tests.applications.failover import Members, RedisServer
from tests.support.redis_server import RespConnection
from tests.support.verdicts import verify
from tests.support.waiting import wait_until

pytestmark = pytest.mark.whole

PACKAGES = [
    "bullmq",
    "celery",
    "channels_redis",
    "dramatiq",
    "huey",
    "kombu",
    "limits",
    "redis",
    "redlock",
    "rq",
    "walrus",
]
CALLS = [
    ([b"a", b"b", b"c"], [b"1", b"2", b"3", b"4", b"5"]),
    ([b"a"], [b"1"]),
    ([b"a"], [b"2", b"100", b"1"]),
    ([b"%c" % letter for letter in b"abcdefghijklmnop"], [b"%d" % number for number in range(1, 17)]),
    ([], []),
]
"""Keys and other words."""

_NOW = re.compile(r"\b1[789]\d{8,14}\b")
"""The time, in seconds or smaller units."""


def scripts_of(package: str) -> Iterator[bytes]:
    folder = Path(sysconfig.get_path("purelib")) / package
    for path in sorted(folder.rglob("*.lua")):
        yield path.read_bytes()
    for path in sorted(folder.rglob("*.py")):
        for node in ast.walk(ast.parse(path.read_bytes())):
            if (
                isinstance(node, ast.Constant)
                and isinstance(node.value, str)
                and re.search(r"redis\.p?call\(", node.value)
            ):
                yield node.value.encode()


@pytest.mark.parametrize("package", PACKAGES)
def test_scripts_do_the_same_as_on_redis(package: str, running: Members, redis_server: RedisServer) -> None:
    leader, follower, *_ = running.wait_ready()
    scripts = list(scripts_of(package))
    assert scripts
    with RespConnection(follower.port) as ours, RespConnection(redis_server.port) as theirs:
        servers = (ours, theirs)

        def ask(*words: bytes) -> Any:
            """Return the reply of both."""
            found, expected = ours.call(*words), theirs.call(*words)
            assert _NOW.sub("now", repr(found)) == _NOW.sub("now", repr(expected)), words
            return found

        for script in scripts:
            ask(b"FLUSHALL")
            digest = ask(b"SCRIPT", b"LOAD", script)
            if isinstance(digest, Error):
                continue
            for keys, words in CALLS:
                ask(b"EVALSHA", digest, b"%d" % len(keys), *keys, *words)
                for key in keys:
                    # A script that takes a word for a time to live leaves keys for some milliseconds.
                    wait_until(
                        "it expires", lambda key=key: not any(0 <= it.call(b"PTTL", key) < 100 for it in servers)
                    )
                    ask(b"TYPE", key)
    assert verify(leader)["equal"]

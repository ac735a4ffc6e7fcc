"""What ``raftkv-server`` prints at its start: where it differs from Redis, and that it is ready."""

import os
import sys
from contextlib import suppress
from datetime import datetime
from typing import Any, Final

import trio

from raftkv.cli.redis_server.configuration import ServerConfiguration
from raftkv.runtime.reporting.logs import open_log
from raftkv.server.handle import EmbeddedServer
from raftkv.web.readiness import why_unready

POLL_INTERVAL_S: Final = 0.02


def log_differences(configuration: ServerConfiguration) -> None:
    """Log the directives that do not mean what they mean in Redis."""
    settings = configuration.settings
    log = open_log(settings.log, settings.node.id)
    if configuration.without_effect:  # only the names, because masterauth is a password
        log.warning("directives_without_effect", names=configuration.without_effect)
    if configuration.maxmemory:
        log.info(
            "maxmemory_raised",
            given_bytes=configuration.maxmemory,
            limit_bytes=settings.redis.memory_bytes_max,
            reason="the limit covers the whole process, not only its data, so it is raised as far as the memory allows",
        )


async def announce_readiness(server: EmbeddedServer, log: Any) -> None:  # noqa: ARG001
    """Print Redis's line on the standard output once the member accepts writes. Testcontainers waits for it."""
    while not _is_ready(server):  # noqa: ASYNC110 (no event covers all conditions)
        await trio.sleep(POLL_INTERVAL_S)
    date = f"{datetime.now().astimezone():%d %b %Y %H:%M:%S.%f}"[:-3]
    if sys.stdout is not None:
        with suppress(OSError):  # a buffered line would fail again at the exit, and change its code
            os.write(sys.stdout.fileno(), f"{os.getpid()}:M {date} * Ready to accept connections tcp\n".encode())


def _is_ready(server: EmbeddedServer) -> bool:
    member = server._supervisor.member
    if member is None or member.frontend.shared.delays_clients:
        return False
    return member.frontend.shared.has_caught_up and why_unready(member.frontend) is None

"""When ``raftkv-server`` accepts its first clients.

A cluster's only member first applies its log. Until then it could only answer -CLUSTERDOWN, at which some applications
exit. A member of several accepts clients at once, because the leader may serve them.
"""

from collections.abc import Callable
from typing import Final

import trio

from raftkv.frontend.frontend import Frontend
from raftkv.server.given_password import restore_password

POLL_INTERVAL_S: Final = 0.01


async def prepare_for_clients(frontend: Frontend, wake: Callable[[], None]) -> None:
    """Return when clients may connect. `wake` makes the member take a turn."""
    while frontend.is_only_member and not _has_replayed(frontend):  # noqa: ASYNC110 (no event says so)
        await trio.sleep(POLL_INTERVAL_S)
    if frontend.settings.redis_conf.has_password:
        await restore_password(frontend, wake)
    frontend.shared.delays_clients = False


def _has_replayed(frontend: Frontend) -> bool:
    """On a full disk, the member may be unable to begin a new term. Operators must still be able to see why."""
    status = frontend.replica.status()
    return frontend.shared.has_caught_up or (status.applied >= status.commit and not status.has_disk_room)

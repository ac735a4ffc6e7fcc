"""The preStop hook. Kubernetes ends it after the grace period, and then stops the member anyway.

A pod that was scaled away has its member removed. Any other pod waits until a majority is ready without it: a rolling
update ignores the disruption budget. Nobody is removed for being silent, and nobody while the API server is away.
"""

import time
from contextlib import suppress
from typing import Final

import trio

from raftkv.cli.kubernetes.api import Gone
from raftkv.cli.kubernetes.pod import HandshakeFailed, Pod
from raftkv.client.status import MemberStatus
from raftkv.errors import NotDone, RaftkvError

RETRY_S: Final = 0.5
NO_LEADER_S: Final = 15.0
"""If a member does not answer or knows no leader for so long, it helps nobody by staying."""


def stop() -> None:
    trio.run(_wait, Pod())


async def _wait(pod: Pod) -> None:
    useful_s = time.monotonic()
    while time.monotonic() - useful_s < NO_LEADER_S:
        replicas = None
        try:
            replicas = pod.api.replicas()
        except Gone:
            return
        except NotDone:
            pass
        status = None
        with suppress(HandshakeFailed):
            status = (await pod.statuses([pod.ordinal])).get(pod.ordinal)
        if replicas == 0 or (status is not None and not status.cluster_id):
            return
        if status is not None and status.leader:
            useful_s = time.monotonic()
            if replicas is not None and pod.ordinal > replicas:
                with suppress(RaftkvError):
                    await pod.call("RAFT.NODE", "REMOVE", status.id)
                    return
            elif not _is_needed(pod, status):
                return
        await trio.sleep(RETRY_S)


def _is_needed(pod: Pod, status: MemberStatus) -> bool:
    voters = status.voters
    if status.id not in voters or len(voters) <= status.quorum:  # then no wait would help
        return False
    others = [address for member, address in status.peer_addresses.items() if member in voters]
    return sum(map(pod.is_ready, others)) < status.quorum

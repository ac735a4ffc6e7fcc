"""Finds the voters that may still be running, before ``raftkv recover`` goes on without them.

A connection to the peer port is enough: the command has no secret, and a member that is busy answers nothing.
"""

from contextlib import suppress
from typing import Final

import trio

from raftkv.addresses import split_address
from raftkv.datadir.recovery import RecoveryPlan
from raftkv.net.dialling import open_tcp_stream, time_limit
from raftkv.runtime.peers.streams import PROBE

CONNECT_S_MAX: Final = 2.0


async def listening_voters(plan: RecoveryPlan) -> set[int]:
    """Return the other voters at whose old or new peer address something listens."""
    found = set()

    async def probe(member: int, address: str) -> None:
        with suppress(OSError, trio.TooSlowError, trio.BrokenResourceError), time_limit(CONNECT_S_MAX, "no connection"):
            async with await open_tcp_stream(*split_address(address)) as stream:
                found.add(member)
                await stream.send_all(PROBE)  # otherwise the member logs a failed handshake

    async with trio.open_nursery() as nursery:
        for member in plan.before.all_voters - {plan.owner.member_id}:
            for address in {plan.before.addresses[member], plan.after.addresses.get(member, "")} - {""}:
                nursery.start_soon(probe, member, address)
    return found

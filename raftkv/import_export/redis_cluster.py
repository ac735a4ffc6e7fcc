"""Get a copy of each master of a Redis Cluster, from the address of any node.

The copies are not of one moment. A key that moves to another master meanwhile could be in two of them, or in none. So
the masters tell their slots before and afterwards, and no slot may be on its way.

The masters are not followed. Their commands have no common order, and a key that moves needs one: the old master
deletes it after the new one has got it.
"""

from collections.abc import Collection
from typing import Final, NamedTuple

from raftkv.client.connection import background_tasks
from raftkv.commands.keys import SLOTS
from raftkv.commands.slots import ranges_of
from raftkv.errors import InvalidRequest, NotDone
from raftkv.import_export.rdb_file import RdbFile
from raftkv.import_export.source import ReplicaLink, SourceAddress, answer_of

_SLOTS_MIN: Final = 200
_GAP_MIN: Final = SLOTS // 8
"""Keys in so many slots do not leave such a gap by chance."""


class Master(NamedTuple):
    """A master of a Redis Cluster, with its slots.

    is_asked: whether it has told this itself. Only then `is_migrating` is known.
    """

    address: SourceAddress
    slots: frozenset[int]
    is_migrating: bool
    is_asked: bool


async def masters_of(source: SourceAddress) -> list[Master]:
    """Return the masters with slots that a node knows. Empty: it is in no Redis Cluster, or does not let us find out.
    Raises NotDone and InvalidRequest."""
    try:
        lines = (await answer_of(source, "CLUSTER", "NODES")).splitlines()
    except InvalidRequest as refusal:
        try:
            info = await answer_of(source, "INFO", "cluster")
        except InvalidRequest:
            return []
        if "cluster_enabled:1" in info:
            raise InvalidRequest(
                f"{refusal}. It is a node of a Redis Cluster, so its user needs +cluster|nodes"
            ) from None
        return []
    # id host:port@bus-port,hostname flags master ping pong epoch link slots...
    return [_master(source, fields) for fields in map(str.split, lines) if fields[8:] and "master" in fields[2]]


def _master(source: SourceAddress, fields: list[str]) -> Master:
    (host, _, port), names = fields[1].partition("@")[0].rpartition(":"), fields[1].split(",")[1:2]
    if source.has_tls:  # certificates have names
        host = "".join(names) or host
    ranges = [each.split("-") for each in fields[8:] if not each.startswith("[")]
    slots = frozenset(slot for ends in ranges for slot in range(int(ends[0]), int(ends[-1]) + 1))
    is_asked = "myself" in fields[2]
    address = source if is_asked else source._replace(host=host or source.host, port=int(port))
    return Master(address, slots, len(ranges) < len(fields[8:]), is_asked)


async def fetch_copies(masters: list[Master], directory: str) -> dict[RdbFile, frozenset[int]]:
    """Return the copy of each master, with its slots. Raises NotDone and InvalidRequest."""
    await _check(masters)
    links = [ReplicaLink(master.address, directory, "", 0) for master in masters]
    copies = {}
    async with background_tasks() as nursery:
        for link in links:
            nursery.start_soon(link.run)
        for link, master in zip(links, masters, strict=True):
            while link.copy is None:
                await link.spool.read()
            copies[RdbFile(link.copy.path)] = master.slots
    await _check(masters)
    for copy in copies:
        copy.verify(lambda _: None)
    return copies


async def _check(masters: list[Master]) -> None:
    if missing := set(range(SLOTS)).difference(*(master.slots for master in masters)):
        raise NotDone(
            f"no master of the Redis Cluster has the slots {_shown(*ranges_of(missing)[0])}. Nothing was changed."
            " Mend that with `redis-cli --cluster fix`"
        )
    for master in masters:
        told = [(each.slots, each.is_migrating) for each in await masters_of(master.address) if each.is_asked]
        if told != [(master.slots, False)]:
            raise NotDone(
                f"slots of the Redis Cluster are moving to or from {master.address}. Nothing was changed. Wait until"
                " `redis-cli --cluster check` finds no problem"
            )


def gap_in(slots: Collection[int]) -> str:
    """Return the first and last of many slots in a row that are not among these. Empty: chance explains all gaps."""
    gaps = ranges_of(set(range(SLOTS)).difference(slots)) if len(slots) >= _SLOTS_MIN else ()
    return next((_shown(first, last) for first, last in gaps if last - first >= _GAP_MIN), "")


def _shown(first: int, last: int) -> str:
    return f"{first} to {last}"

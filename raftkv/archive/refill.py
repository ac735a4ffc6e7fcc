"""Gives the slots of a lost group to other groups, with restored keys or empty.

This is the source's side of a move, for a source that is gone. `sharding/recovery/entries.py` has the steps.
"""

from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from itertools import count
from typing import Final

import msgspec

from raftkv.addresses import FIRST_GROUP
from raftkv.client.admin import AdminClient
from raftkv.client.resharding import connected_addresses, owner_in
from raftkv.client.slot_plans import Plan
from raftkv.client.status import GroupList, MemberStatus
from raftkv.commands.keys import hash_slot
from raftkv.commands.shares import Share
from raftkv.commands.slots import ALL_SLOTS, SlotRanges, ranges_of, slots_in
from raftkv.errors import RaftkvError
from raftkv.redis.engine.catalog import CATALOG_KEY, Catalog
from raftkv.redis.engine.database import Database
from raftkv.redis.types.codec import ChunkSize
from raftkv.sharding.moves.chunks import chunks_of
from raftkv.sharding.recovery.entries import Claim, Refill

CHUNK_SIZE: Final = ChunkSize(pieces=2048, size_bytes=256 * 1024)
PORTION_KEYS: Final = 8192
"""A `Claim` of so many keys takes about 40 ms."""


def lost_shares(admin: AdminClient, status: MemberStatus, number: int) -> dict[int, Share]:
    """Return database -> the keys that only this group has. Of a portion in transit, only the other group of the move
    knows that. Raises RaftkvError."""
    groups, move = status.groups, status.moving
    if number not in groups:
        return {}
    databases = {*groups[number].databases, *(each.db for each in groups[number].slots)}
    lost = {database: owner_in(groups, database).share_of(number) for database in databases}
    if move is not None and number in (move.source, move.target):
        other = groups.get(move.source if number == move.target else move.target)
        if other is not None and other.leader is not None:
            held = admin.leaders_view(admin.answering_member(admin.groups()[other.number])[1]).held_slots
            if held is not None:
                owner = owner_in(groups, move.db)
                of_both = owner.share_of(number) | owner.share_of(other.number)
                lost[move.db] = of_both - Share.of({each.prefix.encode(): each.ranges for each in held})
    return {database: share for database, share in sorted(lost.items()) if share}


def surviving_catalog(admin: AdminClient, groups: GroupList, database: int) -> Catalog | None:
    """Return a running member's copy of a catalog. Leaders are asked first, because they are not cut off."""
    leaders = {each.client_address for group in groups.values() for each in group.members if each.id == group.leader}
    addresses = [each for number in owner_in(groups, database).groups for each in connected_addresses(groups[number])]
    for address in sorted(addresses, key=lambda each: each not in leaders):
        with suppress(RaftkvError), admin.at(address).connect(as_text=False) as connection:
            if encoded := connection.call("RAFT.GROUP", "CATALOG", str(database)):
                return Catalog.decode(encoded)
    for number in owner_in(groups, database).groups:
        if groups[number].is_connected:
            admin.for_group(groups[number])  # raises if a copy may only be out of reach from here
    return None


def plan_refill(groups: GroupList, database: int, prefix: bytes, slots: SlotRanges, named: Sequence[int]) -> Plan:
    """Divide the slots among the `named` groups, or those that share the prefix. A whole one stays whole."""
    if slots == ALL_SLOTS:
        return {named[database % len(named)] if named else FIRST_GROUP: ALL_SLOTS}
    sharing = [
        each for each in sorted({*owner_in(groups, database).by_slot(prefix)}) if groups[each].leader is not None
    ]
    targets, ordered = named or sharing or [FIRST_GROUP], list(slots_in(slots))
    plan = {}
    for place, target in enumerate(targets):
        start, stop = (len(ordered) * each // len(targets) for each in (place, place + 1))
        if start < stop:
            plan[target] = ranges_of(ordered[start:stop])
    return plan


def steps_of(
    move_id: int,
    sender: int,
    share: Share,
    prefix: bytes,
    restored: Database | None,
    now_ms: Callable[[], int],
    catalog: Catalog | None = None,
) -> Iterator[Refill | Claim]:
    """Yield the steps that give a lost group's slots of one prefix, with their restored keys, to another group.

    `now_ms`: returns the present in the running time of `restored`, so that keys keep their expiry dates.
    `catalog`: replaces that of `restored`.
    """
    counts, slots = count(1), share.slots_of(prefix)
    if restored is None:
        entries = catalog.entries if catalog is not None and CATALOG_KEY in share else {}
        yield Claim((move_id, sender, next(counts)), slots, entries)
        return
    catalog = catalog or restored.catalog
    for portion, names in _portions([name for name in restored.values if name in share], slots):
        time_ms, running_ms = now_ms(), restored.keyspace.now.running_ms
        alive = (name for name in names if running_ms(restored.expires.get(name, time_ms)) >= time_ms)
        for chunk in chunks_of(restored, alive, CHUNK_SIZE, now_ms):
            yield Refill((move_id, sender, next(counts)), chunk)
        has_catalog = CATALOG_KEY in share & Share.of({b"": (), prefix: portion})
        yield Claim((move_id, sender, next(counts)), portion, catalog.entries if has_catalog else {})


def _portions(all_names: list[bytes], slots: SlotRanges) -> Iterator[tuple[SlotRanges, list[bytes]]]:
    if slots == ALL_SLOTS:
        yield slots, all_names
        return
    by_slot = defaultdict[int, list[bytes]](list)
    for name in all_names:
        by_slot[hash_slot(name)].append(name)
    portion: list[int] = []
    names: list[bytes] = []
    for slot in slots_in(slots):
        if len(names) >= PORTION_KEYS:
            yield ranges_of(portion), names
            portion, names = [], []
        portion.append(slot)
        names += by_slot[slot]
    yield ranges_of(portion), names


def send_step(admin: AdminClient, step: Refill | Claim) -> int:
    """Return how many keys it has completed. Raises RaftkvError."""
    admin.execute(["RAFT.GROUP", "LOAD", msgspec.msgpack.encode(step)])
    return step.chunk.completed_keys if isinstance(step, Refill) else 0

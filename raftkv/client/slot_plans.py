"""Which slots ``raftkv move`` and ``raftkv spread`` give to which group. Nothing here talks to a member."""

import re
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from itertools import islice

from raftkv.commands.keys import SLOTS
from raftkv.commands.slots import PREFIXES_MAX, DatabaseOwner, SlotRanges, prefix_fault, ranges_of, slots_in
from raftkv.errors import InvalidRequest

Owners = Sequence[int]
"""Slot -> the group that has it, in one prefix of a database."""

Plan = dict[int, SlotRanges]
"""Group -> the slots that it gets, and does not have yet."""


def read_slots(text: str) -> SlotRanges:
    """Read "0-99,200". Raises InvalidRequest."""
    slots: set[int] = set()
    for part in map(str.strip, text.split(",")):
        if (found := re.fullmatch(r"([0-9]{1,20})(?: *- *([0-9]{1,20}))?", part)) is None:
            raise InvalidRequest(f"--slots takes numbers and ranges, such as 0-99,200. {part!r} is neither")
        first, last = int(found[1]), int(found[2] or found[1])
        if max(first, last) >= SLOTS:
            raise InvalidRequest(f"--slots: there is no slot {max(first, last)}. They go from 0 to {SLOTS - 1}")
        if first > last:
            raise InvalidRequest(f"--slots: the range {first}-{last} is reversed. Write {last}-{first}")
        if twice := slots.intersection(range(first, last + 1)):
            raise InvalidRequest(f"--slots names slot {min(twice)} twice")
        slots.update(range(first, last + 1))
    return ranges_of(slots)


def read_groups(text: str) -> list[int]:
    """Read "2,3". Raises InvalidRequest."""
    if not re.fullmatch(r" *[0-9]{1,20} *(, *[0-9]{1,20} *)*", text):
        raise InvalidRequest(f"--shards takes the numbers of shards, such as 2,3, and not {text!r}")
    named = Counter(map(int, text.split(",")))
    [(group, count)] = named.most_common(1)
    if count > 1:
        raise InvalidRequest(f"--shards names shard {group} twice")
    return sorted(named)


def plan_move(owners: Owners, slots: SlotRanges, target: int) -> Plan:
    missing = ranges_of(slot for slot in slots_in(slots) if owners[slot] != target)
    return {target: missing} if missing else {}


def plan_spread(owners: Owners, groups: Sequence[int]) -> Plan:
    """Give `groups` equally many slots, and all others none. As few slots as possible move."""
    own: dict[int, list[int]] = {}
    for slot, group in enumerate(owners):
        own.setdefault(group, []).append(slot)
    share, rest = divmod(SLOTS, len(groups))
    # A slot more goes to those that have it already.
    ranked = sorted(groups, key=lambda group: (len(own.get(group, ())) <= share, group))
    lacking = Counter({group: share + (place < rest) for place, group in enumerate(ranked)})
    lacking.subtract(owners)
    # Targets take the free slots in the order of their own ones, so that neighbours get them.
    targets = sorted(+lacking, key=lambda group: (own.get(group, [SLOTS])[0], group))
    kept = {slot for group in targets for slot in own.get(group, ())}
    free: set[int] = set()
    for source, count in sorted((-lacking).items()):
        ends = own[source][-count:], own[source][:count]
        free.update(min(ends, key=lambda end: len(ranges_of({*kept, *free, *end}))))
    in_order = iter(sorted(free))
    return {target: ranges_of(islice(in_order, lacking[target])) for target in targets}


def plan_prefixes(
    owner: DatabaseOwner, prefixes: Iterable[bytes], make_plan: Callable[[Owners], Plan]
) -> tuple[dict[bytes, Plan], DatabaseOwner]:
    """Return the plan for each prefix that needs one, in the order of execution, and the result.
    Raises InvalidRequest."""
    plans = {}
    for prefix in sorted(prefixes, reverse=True):
        if plan := make_plan(owner.by_slot(prefix)):
            plans[prefix] = plan
        for target, slots in plan.items():
            if prefix not in owner.runs_by_prefix and len(owner.prefixes) >= PREFIXES_MAX:
                raise InvalidRequest(
                    f"a database has at most {PREFIXES_MAX} prefixes. Nothing was moved. To drop one, place it like"
                    " the keys around it"
                )
            owner = owner.after_move(owner.keys_in(prefix, slots), target)
    return plans, owner


def read_prefixes(texts: Iterable[str]) -> list[bytes]:
    """Return the values of --prefix, sorted and without duplicates. Raises InvalidRequest."""
    prefixes = sorted({text.encode(errors="surrogateescape") for text in texts})
    for prefix in prefixes:
        if fault := prefix_fault(prefix):
            raise InvalidRequest(f"--prefix {prefix.decode(errors='replace')[:40]!r}: {fault}")
    return prefixes

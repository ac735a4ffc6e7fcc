"""The log entries that recover from the loss of a group. `apply.py` executes them.

A lost group keeps its slots, which are unavailable, until they are *refilled*. That is a move in which the command line
stands in for the source (`archive/refill.py`). So clients never see a slot before its keys are back::

    group 1   LoseGroup     removes the group's members, and stops its move
    group 1   BeginRefill   notes a move of its slots in one prefix of a database
    target    Refill ...    puts restored keys into the hidden database
    target    Claim         makes them visible, and owns their slots. Then the next portion follows
    group 1   StopMove
    target    Abandon       ends the move, and reports to group 1 as a source does after `End`
"""

import msgspec

from raftkv.commands.slots import DatabaseOwner, SlotRanges
from raftkv.redis.engine.catalog import CatalogEntries
from raftkv.sharding.moves.chunks import MoveChunk
from raftkv.sharding.table import Attempt, Natural


class LoseGroup(msgspec.Struct, array_like=True, tag="lose"):
    number: Natural


class BeginRefill(msgspec.Struct, array_like=True, tag="begin refill"):
    """The reply is `Move.id`."""

    lost: Natural
    database: Natural
    target: Natural
    prefix: bytes = b""


class Refill(msgspec.Struct, array_like=True, tag="refill"):
    """The target puts restored keys into its hidden database.

    step: `Move.id`, a random number of the sender, and a count from 1 on. A repeated step has no effect.
    """

    step: Attempt
    chunk: MoveChunk


class Claim(msgspec.Struct, array_like=True, tag="claim"):
    """The target makes the restored keys visible, and owns their slots. catalog: as in `Take`."""

    step: Attempt
    slots: SlotRanges
    catalog: CatalogEntries = {}


class Abandon(msgspec.Struct, array_like=True, tag="abandon"):
    """One group of a move ends it without the other. A portion in transit returns to the source.

    The target may do so at any time, because it knows what it has taken. The source may only if the target is lost.
    """

    move_id: Natural


class Adopt(msgspec.Struct, array_like=True, tag="adopt"):
    """Another leader has announced these owners, which show that this log lacks a move."""

    owners: dict[int, DatabaseOwner]


RecoveryChange = LoseGroup | BeginRefill | Refill | Claim | Abandon | Adopt

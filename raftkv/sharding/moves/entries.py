"""The log entries of a move. `mover.py` sends them, and `apply.py` executes them.

There is one move at a time. It takes slots in *portions*, and a whole database as one. Each portion raises the version
of the database. Only the source does so, and so no slot ever has two owners::

    group 1   BeginMove     notes the move
    target    Arrive        empties its hidden database (`hidden_keys.py`) for a new copy of a portion
    target    Fill ...      puts all keys there, and then those that have changed, round after round
    source    Give          gives up the portion, and moves its keys to its own hidden database. Clients wait from here
    target    Keep ...      takes in the keys of the last round, and the sessions and scripts of the source
    target    Take          makes the keys visible, and owns the portion. Clients go on
    source    Done          drops its hidden keys. Then the next portion follows
    source    End           gives no more, because all slots have moved or the move has to stop
    group 1   GroupReport   of the source: forgets the move

Every change can be repeated, and one that comes late has no effect.
"""

import msgspec

from raftkv.commands.slots import DatabaseOwner
from raftkv.redis.engine.catalog import CatalogEntries
from raftkv.replica.system.sessions import SessionsPart
from raftkv.sharding.moves.chunks import MoveChunk
from raftkv.sharding.table import Arrival, Attempt, Given, Natural


class Give(msgspec.Struct, array_like=True, tag="give"):
    """The source gives up a portion.

    version: of the database, before this portion. names: all keys of the portion. None: it is the whole database.
    """

    move_id: Natural
    version: Natural
    given: Given
    names: list[bytes] | None


class Done(msgspec.Struct, array_like=True, tag="done"):
    """The target has the portion that has given the database this `version`."""

    move_id: Natural
    version: Natural


class End(msgspec.Struct, array_like=True, tag="end"):
    move_id: Natural
    reason: str


class Arrive(msgspec.Struct, array_like=True, omit_defaults=True, tag="arrive"):
    """The target empties its hidden database for a new copy of a portion.

    size_mb: of all keys that have yet to move, if the source has just estimated it (`room.py`).
    """

    move_id: Natural
    arrival: Arrival
    size_mb: Natural = 0


class Fill(msgspec.Struct, array_like=True, tag="fill"):
    """Keys for the hidden database, before `Give`. A target that is full refuses them."""

    attempt: Attempt
    chunk: MoveChunk


class Keep(msgspec.Struct, array_like=True, tag="keep"):
    """Keys as in `Fill`, scripts or sessions of the source. The target takes them even if it is full."""

    attempt: Attempt
    chunk: MoveChunk | None = None
    scripts: list[bytes] = []
    sessions: SessionsPart | None = None


class Take(msgspec.Struct, array_like=True, omit_defaults=True, tag="take"):
    """The target makes the keys of a portion visible, and owns it.

    catalog: that of the database, if it moves with this portion.
    """

    attempt: Attempt
    owner: DatabaseOwner
    watch_version: Natural
    catalog: CatalogEntries = {}


MoveChange = Give | Done | End | Arrive | Fill | Keep | Take

"""One member's replica of its shard: consensus, state machine and log, without sockets, clocks or awaits.

Begin with `replica.py`, whose turn calls the rest. Other packages use it, with `request.py`, `events.py`, `status.py`
and `machine_info.py`.

    admission.py       refuses commands that must not enter the log. `write_checks.py` lists the checks of writes
    proposer.py        turns writes into entries, at the time that `pace.py` chooses
    expiry_entries.py  adds empty entries, so that keys expire
    applier.py         applies committed entries to `state.py`, and replies
    reads.py           linearizable reads
    retries.py         repeats requests that were not executed. `timeouts.py` gives them up
    hooks.py           where `sharding/` attaches

    forwarding/        how a follower has the leader execute commands
    system/            raftkv's own replicated state: sessions, users, settings, versions
    snapshots/         taking, sending and receiving snapshots
    changes/           detects user code that gives an entry another result
    parts/             the capabilities that a replica could do without (`part.py`)
"""

from raftkv.portable.interpreter import require_eager_imports
from raftkv.replica.replica import Replica, Turn
from raftkv.replica.request import Responder
from raftkv.replica.settings import GroupSettings

__all__ = ["GroupSettings", "Replica", "Responder", "Turn"]

require_eager_imports()

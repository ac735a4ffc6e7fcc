"""Finds out whether reads depend on deadlines that have passed.

A key ends when an entry tells the machine that its time has come (`replica/log_time.py`). A read that might show such a
key has to wait for this entry. Most reads name their keys, and these have no deadline or a later one. Such reads need
not wait, however many other keys expire meanwhile.
"""

from collections.abc import Mapping

from raftkv.commands.command import Command, Kind
from raftkv.machine.envelope import decode_envelope
from raftkv.redis.engine.database import Keyspace
from raftkv.redis.types.expiring import Expiring


class ReadDeadlines:
    def __init__(self, specs: Mapping[bytes, Command]) -> None:
        self._names = frozenset(name for name, spec in specs.items() if _names_its_keys(spec))

    def last_ms(
        self, keyspace: Keyspace, commands: list[list[bytes]], databases: Mapping[int, int], now_ms: int
    ) -> int:
        """The last deadline up to `now_ms` on which the replies to these reads may depend. 0: there is none. Each
        argument is taken for a key, which is quicker than to find the keys."""
        last_ms, numbered = 0, keyspace.databases
        for position, (name, *words) in enumerate(commands):
            if name not in self._names and not decode_envelope(commands[position]).is_probe:
                return now_ms
            db = numbered[databases.get(position, 0)]
            for word in words:
                if db.expiring.count and isinstance(db.values.get(word), Expiring):
                    return now_ms
                deadline_ms = db.expires.get(word)
                if deadline_ms is not None and deadline_ms <= now_ms:
                    time_ms = keyspace.now.running_ms(deadline_ms)
                    last_ms = time_ms if last_ms < time_ms <= now_ms else last_ms
        return last_ms


def _names_its_keys(spec: Command) -> bool:
    """Scripts and SORT_RO may read any key."""
    return spec.kind is Kind.READ and bool(spec.key_specs) and spec.group != "scripting" and spec.name != "sort_ro"

"""FLUSHDB races with an MSET across shards, in a database of their own.

never half an MSET   Afterwards, all keys of the MSET exist, or none.
flushed keys         The keys of an MSET that was acknowledged before FLUSHDB was sent are gone.
"""

from raftkv.commands.command import READ, WRITE
from tests.simulator.workloads.base import Steps, Workload, mset


class FlushWorkload(Workload):
    kind = "flushes"

    def start(self) -> None:
        self.database = self.scenario.flush_database
        self._written: list[str] = []
        self.repeat(self._flush)

    def _flush(self) -> Steps[None]:
        earlier, keys = self._written[-4:], self.new_keys(4)
        self.spawn(self._write(keys))
        yield from self.sleep_about_a_commit()
        flush = yield from self.call(WRITE, self.random.choice(("FLUSHDB", "FLUSHDB ASYNC")))
        found = yield from self.call(READ, f"MGET {' '.join(keys + earlier)}")
        if not found.is_ok:
            return
        self.require_equal(found.reply[: len(keys)], "never half an MSET")
        if flush.is_ok:
            self.require(not any(found.reply[len(keys) :]), "flushed keys", f"some of {earlier} are left")

    def _write(self, keys: list[str]) -> Steps[None]:
        yield from self.sleep_about_a_commit()
        if (yield from self.call(WRITE, mset(keys, 1))).is_ok:
            self._written += keys

"""Members report too little memory, so their leaders evict keys with a TTL, while transactions use these keys.

watched keys         If EXEC succeeds, no watched key was evicted since it was read.
evicted for good     An evicted key does not come back.
only volatile keys   A key without a TTL is not evicted, even if it had one when the leader chose it.
"""

from __future__ import annotations

from raftkv.commands.command import READ, WRITE
from tests.simulator.workloads.base import Steps, Workload


class EvictionWorkload(Workload):
    kind = "eviction"

    def start(self) -> None:
        self.repeat(self._use_cache, clients=2)

    def _run_short_of_memory(self) -> Steps[None]:
        yield from self.sleep_about_a_commit()
        members = self.members_of(self.random.choice(self.testbed.between.present))
        for member in members:
            member.report_memory(excess_bytes=self.random.choice((100, 2000)))
        yield from self.sleep_about_a_commit()
        for member in members:
            member.report_memory(excess_bytes=0)

    def _use_cache(self) -> Steps[None]:
        keys = self.new_keys(4)
        if (yield from self.multi(WRITE, [f"SET {key} 1 EX 100000000" for key in keys])).is_ok:
            yield from self._persist(keys)
        yield from self.call(WRITE, f"DEL {' '.join(keys)}")

    def _persist(self, keys: list[str]) -> Steps[None]:
        watched_keys, exists = keys[: self.random.choice((1, 2))], [f"EXISTS {key}" for key in keys]
        watch = yield from self.call(WRITE, f"WATCH {' '.join(watched_keys)}")
        before = yield from self.multi(READ, exists)
        if not (watch.is_ok and before.is_ok):
            return
        stamps = watch.reply if isinstance(watch.reply, list) else [watch.reply] * len(watched_keys)
        watched = [(self.database, key.encode(), stamp) for key, stamp in zip(watched_keys, stamps, strict=True)]
        self.spawn(self._run_short_of_memory())
        yield from self.sleep_about_a_commit()
        persisted = yield from self.multi(WRITE, [f"PERSIST {key}" for key in keys], watched=watched)
        if not persisted.is_ok or persisted.reply is None:
            return
        what = f"{keys}: EXISTS replied {before.reply}, and then PERSIST {persisted.reply}"
        self.require(before.reply[: len(watched)] == persisted.reply[: len(watched)], "watched keys", what)
        yield from self._run_short_of_memory()
        after = yield from self.multi(READ, exists)
        for key, was_kept, is_there in zip(keys, persisted.reply, after.reply, strict=True) if after.is_ok else ():
            rule = "only volatile keys" if was_kept else "evicted for good"
            self.require(is_there == was_kept, rule, f"PERSIST {key} replied {was_kept}, and then EXISTS {is_there}")

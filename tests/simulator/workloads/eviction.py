"""Members report too little memory, so their leaders evict keys with a TTL, while transactions use these keys.

watched keys         If EXEC succeeds, no watched key was evicted since it was read.
evicted for good     An evicted key does not come back.
only volatile keys   A key is not evicted after PERSIST or BLESS SET, even if the leader has chosen it before.
"""

from raftkv.commands.command import READ, WRITE
from raftkv.commands.refusals import NO_SUCH_KEY
from tests.simulator.workloads.base import Steps, Workload

_BLESS = "BLESS SET {} NO-EVICT"


class EvictionWorkload(Workload):
    kind = "eviction"
    expected_errors = (NO_SUCH_KEY.text,)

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
        has_bless = "upgrade" not in self.scenario.workloads
        lines = [(_BLESS if has_bless and self.random.random() < 0.5 else "PERSIST {}").format(key) for key in keys]
        persisted = yield from self.multi(WRITE, lines, watched=watched)
        if not persisted.is_ok or persisted.reply is None:
            return
        kept = [0 if reply == ("error", NO_SUCH_KEY.text) else reply for reply in persisted.reply]
        what = f"EXISTS replied {before.reply}, and then {lines} {persisted.reply}"
        self.require(before.reply[: len(watched)] == kept[: len(watched)], "watched keys", what)
        yield from self._run_short_of_memory()
        after = yield from self.multi(READ, exists)
        for line, was_kept, is_there in zip(lines, kept, after.reply, strict=True) if after.is_ok else ():
            rule = "only volatile keys" if was_kept else "evicted for good"
            self.require(is_there == was_kept, rule, f"{line} replied {was_kept}, and then EXISTS {is_there}")

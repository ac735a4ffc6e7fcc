"""Keys and hash fields in several shards, which one transaction renews shortly before they expire.

  no expiry in a transaction   Once any member shows an effect of the transaction, it renews all that were not due yet.
  no early expiry              A TTL lasts at least its length from the moment when its command was sent.
  no lost TTL                  Only PERSIST removes a TTL. A lock or an aborted transaction does not.

Shards have their own clocks, so a transaction may find one key expired and another one alive.
"""

from math import inf
from typing import Final, NamedTuple

from raftkv.commands.command import READ, WRITE
from raftkv.replica.log_time import ROUNDING_MS
from raftkv.sharding.state import keyspace_of
from tests.simulator.history import Outcome
from tests.simulator.member import SimulatedMember
from tests.simulator.workloads.base import Steps, Testbed, Workload

RENEWED_MS: Final = 1500
MISSING: Final = -2
PERSISTENT: Final = -1


class _Commands(NamedTuple):
    create: tuple[str, ...]
    renew: str = "PEXPIRE {key} {ttl}"
    persist: str = "PERSIST {key}"
    read_ttl: str = "PTTL {key}"


_OF_FIELD: Final = ("HPEXPIRE {key} {ttl} FIELDS 1 f", "HPERSIST {key} FIELDS 1 f", "HPTTL {key} FIELDS 1 f")
KINDS: Final = (
    _Commands(("SET {key} v PX {ttl}",)),
    _Commands(("SADD {key} v", "PEXPIRE {key} {ttl}")),
    _Commands(("HSETEX {key} PX {ttl} FIELDS 1 f v",), *_OF_FIELD),
    _Commands(("HSET {key} other v", "HSETEX {key} PX {ttl} FIELDS 1 f v"), *_OF_FIELD),
)


class Term(NamedTuple):
    """A TTL, and when its command was sent."""

    sent_ms: float
    ttl_ms: float


class TtlWorkload(Workload):
    kind = "ttls"

    def __init__(self, testbed: Testbed) -> None:
        super().__init__(testbed)
        self._ttl_ms = 150 + 8 * self.scenario.commit_us // 1000
        self._visible_ms: dict[bytes, float] = {}
        """A marker key that a running renewal sets -> when a member first had it."""

    def start(self) -> None:
        self.repeat(self._use_leases, clients=3, pause_ms_max=50)

    def _use_leases(self) -> Steps[None]:
        leases = {key: self.random.choice(KINDS) for key in self.new_keys(4)}
        markers = self.new_keys(2)
        term = Term(self.now_ms, self._ttl_ms)
        lines = [line.format(key=key, ttl=term.ttl_ms) for key, kind in leases.items() for line in kind.create]
        if (yield from self.multi(WRITE, lines)).is_ok:
            ahead_ms = self.random.uniform(0, 0.7 * self._ttl_ms)
            yield from self.sleep(term.sent_ms + term.ttl_ms - ahead_ms - self.now_ms)
            terms = yield from self._renew(leases, markers, term)
            yield from self._read_ttls(leases, terms)
        yield from self.call(WRITE, f"DEL {' '.join([*leases, *markers])}")

    def _renew(self, leases: dict[str, _Commands], markers: list[str], old: Term) -> Steps[dict[str, Term]]:
        """Return the terms that are certainly in force afterwards."""
        persists = self.random.random() < 0.3
        new = Term(self.now_ms, inf if persists else RENEWED_MS)
        lines = [
            (kind.persist if persists else kind.renew).format(key=key, ttl=RENEWED_MS) for key, kind in leases.items()
        ]
        self._visible_ms |= {marker.encode(): inf for marker in markers}
        answer = yield from self.multi(WRITE, lines + [f"SET {marker} 1" for marker in markers])
        visible_ms = min(self.now_ms, *(self._visible_ms.pop(marker.encode()) for marker in markers))
        if not answer.is_ok:
            return dict.fromkeys(leases, old) if answer.outcome is Outcome.NOT_DONE else {}
        renewed = [key for key, reply in zip(leases, answer.reply, strict=False) if _number(reply) == 1]
        if (left_ms := least_left_ms(self, old, visible_ms)) > 0:
            what = f"{lines} took effect {left_ms:.0f} ms before the deadline, but replied {answer.reply}"
            self.require(len(renewed) == len(leases), "no expiry in a transaction", what)
        return dict.fromkeys(renewed, new)

    def _read_ttls(self, leases: dict[str, _Commands], terms: dict[str, Term]) -> Steps[None]:
        if not terms:
            return
        yield from self.sleep(self.random.choice((0, 100)))
        answers = yield from self.pipeline(READ, [leases[key].read_ttl.format(key=key) for key in terms])
        for (key, term), answer in zip(terms.items(), answers, strict=True):
            if not answer.is_ok:
                continue
            reply = _number(answer.reply)
            left_ms = {MISSING: 0, PERSISTENT: inf}.get(reply, reply)
            what = (
                f"{key} got a TTL of {term.ttl_ms} ms at most {self.now_ms - term.sent_ms:.0f} ms ago, and has {reply}"
            )
            self.require(left_ms >= least_left_ms(self, term, self.now_ms), "no early expiry", what)
            self.require(reply != PERSISTENT or term.ttl_ms == inf, "no lost TTL", what)

    def after_step(self, member: SimulatedMember) -> None:
        """Look for markers, as a stale read could. Then delay another shard, which may not have committed yet."""
        assert member.replica is not None
        values = keyspace_of(member.replica.system_machine).databases[self.database].values
        for marker, visible_ms in self._visible_ms.items():
            if visible_ms < inf or marker not in values:
                continue
            self._visible_ms[marker] = self.now_ms
            leaders = [each for each in self.clients.members.values() if each.leads and each.group != member.group]
            if leaders and self.random.random() < 0.15:
                self.random.choice(leaders).compute(self._ttl_ms * 1000 // 2)


def least_left_ms(workload: Workload, term: Term, at_ms: float) -> float:
    """After a restart, a shard may have to trust a wall clock that is wrong."""
    if any(each.jumped_ms >= term.sent_ms for each in workload.testbed.times):
        return 0
    fastest = 1 + workload.scenario.drift_ppm_max / 1_000_000
    return term.ttl_ms - (at_ms - term.sent_ms) * fastest - 2 * ROUNDING_MS


def _number(reply: int | list[int]) -> int:
    """Commands for fields reply an array."""
    return reply[0] if isinstance(reply, list) else reply

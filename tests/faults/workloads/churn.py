"""A soak test: the data stays constant, while connections, scripts, channels and blocked clients come and go."""

import re
import shlex
from contextlib import suppress
from dataclasses import dataclass
from statistics import median

from tests.faults.workloads.base import Workload
from tests.support.sessions import SPANNING

SCRIPT = "EVAL \"return redis.call('SET', KEYS[2], '{new}:%d')\""
SCRIPTS_AT_ONCE = 20
"""So many that the caches of translated scripts are full after some minutes."""

SESSIONS = [
    *([line] for line in SPANNING),
    ["RPUSH {a}:list {new}", "RPOPLPUSH {a}:list {b}:list", "DEL {a}:list {b}:list"],
    [f"{SCRIPT % number} 2 {{a}}:text {{b}}:text" for number in range(SCRIPTS_AT_ONCE)],
    ["WATCH {a}:text {new}", "MULTI", "SET {a}:text 1", "SET {b}:text 1 PX 100", "EXEC"],
    ["CLIENT SETNAME {new}", "SUBSCRIBE {new}", "PSUBSCRIBE {new}*"],
    ["CLIENT TRACKING ON", "GET {a}:text"],
    ["BLPOP {new}:1 {new}:2 0.01"],
]
"""Each gets a connection of its own. `new` is a name that has never been used."""

ABANDONED = ["BLPOP {new}:1 {new}:2 0", "BLMOVE {new} {a}:list LEFT LEFT 0", "XREAD BLOCK 0 STREAMS {new} $"]


@dataclass
class Churn(Workload):
    """Short connections with constant data. RSS grows by at most growth_mib from the third quarter to the last."""

    growth_mib: int = 2
    pause_ms: int = 200

    def flags(self, seconds):
        """The log cache would take hours to fill, and hide a leak meanwhile."""
        return "--storage-log-cache-bytes-max", "200000", "--snapshot-log-entries-max", "5000"

    def prepare(self):
        self._rss_mib = {member: [] for member in self.bed.cluster}

    def clients(self):
        return [self._measure(), *(self._work(each, self.bed.new_random()) for each in self.bed.connect())]

    def _work(self, connection, random):
        while True:
            first, second = random.sample(range(20), 2)
            names = {"a": f"churn:{first}", "b": f"churn:{second}", "new": f"churn:{random.getrandbits(64):x}"}
            with suppress(ConnectionError), connection.member.client() as blocked:
                blocked.send(*random.choice(ABANDONED).format_map(names).split())
                connection.ask_all([shlex.split(line.format_map(names)) for line in random.choice(SESSIONS)])
                connection.hang_up()
                self.bed.count("sessions")
            yield self.pause_ms / 1000

    def _measure(self):
        while True:
            for member, samples in self._rss_mib.items():
                with suppress(OSError), member.client() as client:
                    samples.append(int(re.search(rb"used_memory_rss:(\d+)", client("INFO", "memory"))[1]) / 2**20)
            yield 2

    def has_done_enough(self):
        return all(len(samples) >= 4 for samples in self._rss_mib.values())

    def check(self):
        growths_mib = []
        for member, samples in self._rss_mib.items():
            length = len(samples) // 4
            quarters = [median(samples[at * length : (at + 1) * length]) for at in range(4)]
            self.bed.log(f"RSS of member {member.id} by quarter, in MiB: {[round(each, 1) for each in quarters]}")
            growths_mib.append(quarters[3] - quarters[2])
        assert max(growths_mib) <= self.growth_mib, f"RSS keeps growing, by {max(growths_mib):.1f} MiB"

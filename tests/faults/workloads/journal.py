"""Each transaction appends its number and the date of its log entry to a journal.

So the journal of the live cluster says which commands precede a point in time, and a model executes them. A cluster
that is restored to this point must equal the model.
"""

from dataclasses import dataclass
from itertools import count
from random import Random
from typing import Any

from tests.faults.connection import failed
from tests.faults.topology import Need
from tests.faults.workloads.base import PAUSE_S, Workload
from tests.integration.cluster import Client
from tests.support.archives import restored

JOURNAL = "{journal}"
"""Also the prefix of the other keys."""

NOTE = "local t = redis.call('TIME'); return redis.call('RPUSH', KEYS[1], ARGV[1] .. ' ' .. t[1] .. ' ' .. t[2])"
KEYS = 40
READS = {"s": ("GET",), "n": ("GET",), "h": ("HGETALL",), "l": ("LRANGE", 0, -1), "m": ("SMEMBERS",)}


def command(number: int) -> tuple[str, ...]:
    random = Random(number)
    key, word = random.randrange(KEYS), str(random.randrange(50))
    return random.choice(
        [
            ("SET", f"s{key}", str(number)),
            ("INCRBY", f"n{key}", word),
            ("HSET", f"h{key}", word, str(number)),
            ("RPUSH", f"l{key}", str(number)),
            ("LPOP", f"l{key}"),
            ("SADD", f"m{key}", word),
            ("DEL", f"{random.choice('snhlm')}{key}"),
        ]
    )


def execute(model: dict[str, Any], name: str, key: str, *words: str) -> None:
    if name == "SET":
        model[key] = words[0]
    elif name == "INCRBY":
        model[key] = str(int(model.get(key, 0)) + int(words[0]))
    elif name == "HSET":
        model.setdefault(key, {})[words[0]] = words[1]
    elif name == "RPUSH":
        model.setdefault(key, []).append(words[0])
    elif name == "SADD":
        model.setdefault(key, set()).add(words[0])
    elif name == "LPOP" and len(model.get(key, ())) > 1:
        del model[key][0]
    else:
        model.pop(key, None)


def content(client: Client) -> dict[str, Any]:
    found: dict[str, Any] = {}
    for key in (key.decode().removeprefix(JOURNAL) for key in client("KEYS", f"{JOURNAL}?*")):
        name, *words = READS[key[0]]
        reply = client(name, JOURNAL + key, *words)
        texts = reply.decode() if isinstance(reply, bytes) else [each.decode() for each in reply]
        makers = {"h": lambda flat: dict(zip(flat[::2], flat[1::2], strict=True)), "m": set}
        found[key] = makers.get(key[0], lambda same: same)(texts)
    return found


@dataclass
class Journal(Workload):
    """Point-in-time recovery from --archive. Each restore has exactly the writes up to its millisecond."""

    restores: int = 5

    def validate(self, topology, faults):
        topology.require(Need.ARCHIVE, "the workload journal")

    def flags(self, seconds):
        backups = ("--backup-every", f"{int(seconds * 100) + 2000}ms", "--backup-keep", "1000")
        short_logs = ("--snapshot-log-entries-max", "2000", "--storage-log-cache-bytes-max", "65536")
        return *backups, "--backup-log-every", "300ms", *short_logs

    def clients(self):
        self._numbers = count()
        self._acknowledged = set()
        return map(self._write, self.bed.connect())

    def _write(self, connection):
        for number in self._numbers:
            name, key, *words = command(number)
            replies = connection.transact((name, JOURNAL + key, *words), ("EVAL", NOTE, 1, JOURNAL, number))
            if not failed(replies):
                self._acknowledged.add(number)
            yield PAUSE_S

    def check(self):
        with self.bed.admin() as client:
            lines = [map(int, line.split()) for line in client("LRANGE", JOURNAL, 0, -1)]
        self._journal = [(number, 1000 * unix_s + us // 1000) for number, unix_s, us in lines]
        lost = self._acknowledged - {number for number, _ in self._journal}
        assert not lost, f"acknowledged, but lost: {sorted(lost)[:5]}"
        for shard in self.bed.shards:
            self.bed.wait_archived(shard)

    def check_restores(self):
        bed, journal = self.bed, self._journal
        # Each point is the date of an entry, or a millisecond before one. There a wrong comparison shows.
        dates_ms = [bed.random.choice(journal[1:])[1] - number % 2 for number in range(self.restores)]
        # The archive may end within the millisecond of the last entry, which a restore refuses.
        dates_ms = [min(date_ms, journal[-1][1] - 1) for date_ms in dates_ms]
        model = {}
        done = 0
        for date_ms in sorted(dates_ms):
            while done < len(journal) and journal[done][1] <= date_ms:
                execute(model, *command(journal[done][0]))
                done += 1
            until = f"@{date_ms / 1000:.3f}"
            with restored(bed.directory / "restored", bed.archive, "--until", until, *bed.restore_flags) as client:
                length = client("LLEN", JOURNAL)
                assert length == done, f"the restore to {until} has {length} transactions instead of {done}"
                assert content(client) == model, f"the restore to {until} differs from the model"
            bed.count("restores checked")

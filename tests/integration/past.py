"""``python -m tests.integration.past SECONDS MOMENTS [OUTAGE]``: go back to random moments of a hard time.

Clients write at all members, while leaders and the member that writes the archive are killed. Each transaction also
appends its number and the date of its log entry to a journal. So the journal of the living cluster tells which commands
belong to a moment, and a model executes them. Each restored cluster has to equal the model.

With OUTAGE, the archive is encrypted and in a real S3 server, which is killed once and stays down for so many seconds.
"""

from __future__ import annotations

import contextlib
import itertools
import shutil
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from random import Random
from typing import Any

from raftkv.storage.archive import archives_in
from raftkv.storage.fetcher import Fetcher
from tests.integration.cluster import Client, Cluster, Member, ReplyError, free_ports, wait_until
from tests.support.forked import run_raftkv
from tests.support.keys import new_key
from tests.support.s3 import S3Server

NOTE = "local t = redis.call('TIME'); return redis.call('RPUSH', KEYS[1], ARGV[1] .. ' ' .. t[1] .. ' ' .. t[2])"
KEYS = 40
READS = {"s": ("GET",), "n": ("GET",), "h": ("HGETALL",), "l": ("LRANGE", 0, -1), "m": ("SMEMBERS",)}


def persistence(member: Member) -> dict[str, str]:
    """The fields of INFO. Empty if the member does not answer."""
    with contextlib.suppress(OSError), member.client() as client:
        return dict(line.split(":", 1) for line in client("INFO", "persistence").decode().splitlines() if ":" in line)
    return {}


def wait_archived(leader: Member) -> None:
    """Wait until the archive has all entries that are committed by now."""
    commit = wait_until("the leader answers", leader.status)["commit"]
    wait_until("the archive has all", lambda: int(persistence(leader).get("backup_safe_index", 0)) >= commit, 60)


@contextlib.contextmanager
def restored(directory: Path, *words: object, serve: tuple[str, ...] = ()):
    """Run `raftkv restore WORDS`, and yield a client of the new cluster."""
    port, peer_port = free_ports(2)
    member = Member(1, port, peer_port, directory, ["--members", f"1=127.0.0.1:{peer_port}", *serve])
    code, output = run_raftkv("restore", *words, "--data", member.data, "--peer-port", peer_port, timeout_s=300)
    assert code == 0, output
    member.start()
    try:
        wait_until("the restored member leads", lambda: (member.status() or {}).get("role") == "leader", 60)
        with member.client() as client:
            yield client
    finally:
        member.kill()
        shutil.rmtree(directory)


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
    for key in {key.decode() for key in client("KEYS", "*")} - {"journal"}:
        name, *words = READS[key[0]]
        reply = client(name, key, *words)
        texts = reply.decode() if isinstance(reply, bytes) else [each.decode() for each in reply]
        makers = {"h": lambda flat: dict(zip(flat[::2], flat[1::2], strict=True)), "m": set}
        found[key] = makers.get(key[0], lambda same: same)(texts)
    return found


def write(member: Member, numbers: itertools.count, acknowledged: list[int], stop: threading.Event) -> None:
    while not stop.wait(0.05):
        with contextlib.suppress(OSError, ReplyError), member.client() as client:
            while not stop.wait(0.002):
                number = next(numbers)
                client.send_all([("MULTI",), command(number), ("EVAL", NOTE, 1, "journal", number), ("EXEC",)])
                if isinstance([client.receive() for _ in range(4)][-1][-1], int):
                    acknowledged.append(number)


def have_an_outage(cluster: Cluster, s3: S3Server, seconds: float) -> None:
    """Nothing is called safe meanwhile, and a member that is killed loses nothing that the archive lacks."""
    s3.kill()
    killed_s, leader = time.time(), cluster.wait_leader()
    wait_until("INFO tells", lambda: persistence(leader)["backup_is_failing"] == "1", 60)
    leader.kill()
    leader.start()
    cluster.wait_linked(60)
    leader = cluster.wait_leader()
    wait_until("the outage is over", lambda: time.time() > killed_s + seconds, seconds + 1)
    assert int(persistence(leader)["backup_safe_time"]) <= killed_s
    s3.start()


def have_a_hard_time(cluster: Cluster, seconds: float, outage: Callable[[], None]) -> tuple[list[int], int]:
    """Return the acknowledged numbers, and how many members were killed."""
    numbers, acknowledged, stop, kills = itertools.count(), [], threading.Event(), 0
    threads = [threading.Thread(target=write, args=(member, numbers, acknowledged, stop)) for member in cluster]
    for thread in threads:
        thread.start()
    try:
        end = time.monotonic() + seconds
        while time.monotonic() < end or kills < 2:
            leader = cluster.wait_leader()
            for _ in range(1 + kills % 3):
                wait_archived(leader)
            victim = leader if kills % 2 else cluster.members.get(int(persistence(leader)["backup_member"]), leader)
            victim.kill()
            kills += 1
            wait_archived(cluster.wait_leader())  # two members go on, and one of them writes the archive
            victim.start()
            cluster.wait_linked(60)
            if kills == 1:
                outage()
    finally:
        stop.set()
        for thread in threads:
            thread.join()
    return acknowledged, kills


def run(directory: Path, seconds: float, moments: int, outage_s: float = 0) -> str:
    if not outage_s:
        return _run(directory, seconds, moments, str(directory / "archive"), lambda _cluster: None)
    with S3Server(directory / "s3") as s3:
        outage = partial(have_an_outage, s3=s3, seconds=outage_s)
        return _run(directory, seconds, moments, "s3://backups/past", outage, new_key(directory / "key"))


def _run(directory: Path, seconds: float, moments: int, archive: str, outage: Callable, public_key: str = "") -> str:
    key = ("--key-file", directory / "key") if public_key else ()
    flags = [
        *(("--backup-encrypt-to", public_key) if public_key else ()),
        *("--backup-directory", archive, "--backup-every", f"{int(seconds * 100) + 2000}ms"),
        *("--backup-keep", "100", "--backup-log-every", "300ms"),
        *("--snapshot-log-entries-max", "2000", "--storage-log-cache-bytes-max", "65536"),  # logs are cut all the time
    ]
    with Cluster(directory, 3, *flags) as cluster:
        wait_archived(cluster.wait_leader())
        acknowledged, kills = have_a_hard_time(cluster, seconds, partial(outage, cluster))
        leader = cluster.wait_leader()
        with leader.client() as client:
            lines = [list(map(int, line.split())) for line in client("LRANGE", "journal", 0, -1)]
        wait_archived(leader)
    journal = [(number, 1000 * unix_s + us // 1000) for number, unix_s, us in lines]
    assert {*acknowledged} <= {number for number, _ in journal}
    model: dict[str, Any] = {}
    random, done = Random(len(journal)), 0
    # Each moment is at the very date of an entry, or a millisecond before one. There a wrong comparison shows.
    for date_ms in sorted(random.choice(journal[1:])[1] - number % 2 for number in range(moments)):
        while done < len(journal) and journal[done][1] <= date_ms:
            execute(model, *command(journal[done][0]))
            done += 1
        with restored(directory / "restored", archive, "--until", f"@{date_ms / 1000:.3f}", *key) as client:
            assert (client("LLEN", "journal"), content(client)) == (done, model), f"at {date_ms}"
    [found] = archives_in(Fetcher().store(archive), archive)
    backups, logs = len(found.backups), len(found.logs)
    return (
        f"{len(journal)} transactions, {kills} kills, {backups} backups, {logs} log files: {moments} moments equal the"
        " model"
    )


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        print(run(Path(temporary), float(sys.argv[1]), int(sys.argv[2]), *map(float, sys.argv[3:])))

"""``python -m tests.integration.much_data KEYS``: three members are filled with KEYS keys, scanned, and restarted one
after another under load. Further arguments are flags for the members.

Clients write and read at every member, also at one that has just started. None may get an error, and no connection may
break unless its member is stopped. The only elections are those of a leader that stops and hands over. No member may
need a snapshot, unless flags have limited the log.
"""

from __future__ import annotations

import argparse
import http.client
import shutil
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from contextlib import closing, suppress
from dataclasses import dataclass, field
from pathlib import Path

from benchmarks.much_data import BATCH, IN_FLIGHT, batches
from raftkv.settings import DEFAULTS
from tests.integration.cluster import Cluster, Member, ReplyError, free_ports, wait_until

PATIENCE_S = 900


@dataclass
class Result:
    """elections: those that nobody has asked for. installed: how many snapshots the members have needed."""

    elections: int = 0
    errors: list[str] = field(default_factory=list)
    installed: int = 0


class Load(threading.Thread):
    """A client of one member. It writes a hundred keys, and reads one of them, again and again."""

    def __init__(self, member: Member, errors: list[str]) -> None:
        super().__init__(daemon=True)
        self.member, self.errors = member, errors
        self.rounds, self.longest_s, self.is_over = 0, 0.0, False
        self.start()

    def run(self) -> None:
        keys = [f"load:{self.member.id}:{number}" for number in range(100)]
        try:
            with self.member.client(PATIENCE_S) as client:
                while not self.is_over:
                    value, began = b"%0100d" % self.rounds, time.monotonic()
                    try:
                        client("MSET", *(word for key in keys for word in (key, value)))
                        if client("GET", keys[0]) != value:
                            self.errors.append(f"member {self.member.id}: an old value was read")
                    except ReplyError as error:
                        self.errors.append(f"member {self.member.id}: {error}")
                    self.rounds += 1
                    self.longest_s = max(self.longest_s, time.monotonic() - began)
                    time.sleep(0.005)  # the rate of the load
        except OSError as error:
            self.errors.append(f"member {self.member.id}: {error!r}")

    def go_on(self, rounds: int) -> None:
        wanted = self.rounds + rounds
        wait_until("the load goes on", lambda: self.rounds >= wanted or not self.is_alive(), PATIENCE_S)

    def stop(self) -> None:
        self.is_over = True
        self.join()


def run(keys: int, directory: Path, *flags: str, tell: Callable[[str], None] = lambda _line: None) -> Result:
    result, began = Result(), time.monotonic()
    cluster = Cluster(directory, 3, "--storage-segment-bytes", str(DEFAULTS.storage.segment_bytes), *flags)
    http_ports = dict(zip(cluster.members, free_ports(3), strict=True))
    for member in cluster:
        member.env["RAFTKV_HTTP_PORT"] = str(http_ports[member.id])

    def done(what: str, asked_for: int = 0) -> None:
        nonlocal term, began
        leader = wait_until("there is a leader", cluster.find_leader, PATIENCE_S)
        before, term = term, leader.status()["term"]
        result.elections += max(0, term - before - asked_for)
        result.installed = sum(member.log_text().count(" snapshot_installed ") for member in cluster)
        tell(
            f"{what}: {time.monotonic() - began:.1f} s; peak memory {[_peak_mb(member) for member in cluster]} MB;"
            f" longest MSET and GET {[round(load.longest_s, 2) for load in loads.values()]} s; so far"
            f" {result.elections} elections, {len(result.errors)} errors, {result.installed} snapshots installed"
        )
        began = time.monotonic()
        for load in loads.values():
            load.longest_s = 0.0

    with cluster:
        term = cluster.wait_leader().status()["term"]
        loads = {member.id: Load(member, result.errors) for member in cluster}
        _fill(cluster.wait_leader(), keys, result.errors)
        done(f"filled with {keys:,} keys")
        assert _scan(cluster) == keys or result.errors
        done("scanned")
        for member in cluster:
            loads[member.id].stop()
            has_led = member.status()["role"] == "leader"
            member.process.terminate()
            assert member.wait_exit(PATIENCE_S) == 0
            loads[member.id % 3 + 1].go_on(100)
            member.start()
            wait_until("it answers", lambda member=member: member.status(), PATIENCE_S)
            loads[member.id] = Load(member, result.errors)
            wait_until("it is ready", lambda member=member: _is_ready(http_ports[member.id]), PATIENCE_S)
            loads[member.id].go_on(20)
            done(f"restarted member {member.id}, {'the leader' if has_led else 'a follower'}", asked_for=has_led)
        for load in loads.values():
            load.stop()
        for member in cluster:
            with member.client(PATIENCE_S) as client:
                assert client("DBSIZE") == keys + 300 or result.errors
    return result


def _fill(member: Member, keys: int, errors: list[str]) -> None:
    with member.client(PATIENCE_S) as client:
        commands = batches("MSET", "key:# xxx", 0, keys)
        for number in range(keys // BATCH + IN_FLIGHT):
            client.sock.sendall(next(commands, b""))
            try:
                assert number < IN_FLIGHT or client.receive() == b"OK"
            except ReplyError as error:
                errors.append(f"filling: {error}")


def _scan(cluster: Cluster) -> int:
    """Count the keys of the filling. The members take turns, because a cursor is valid on each of them."""
    found, cursor, members = 0, b"0", list(cluster)
    while True:
        members.append(members.pop(0))
        with members[0].client(PATIENCE_S) as client:
            for _ in range(10):
                cursor, names = client("SCAN", cursor, "COUNT", 5000)
                found += sum(name.startswith(b"key:") for name in names)
                if cursor == b"0":
                    return found


def _is_ready(port: int) -> bool:
    with suppress(OSError), closing(http.client.HTTPConnection("127.0.0.1", port, timeout=PATIENCE_S)) as connection:
        connection.request("GET", "/readyz")
        return connection.getresponse().status == 200
    return False


def _peak_mb(member: Member) -> int:
    return int(Path(f"/proc/{member.pid}/status").read_text().partition("VmHWM:")[2].split()[0]) * 1024 // 10**6


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("keys", type=int, help="rounded down to thousands")
    options, flags = parser.parse_known_args()
    scratch = Path(tempfile.mkdtemp(prefix="raftkv-much-data-"))
    print(f"data and logs are in {scratch}, and stay after a failure", flush=True)
    result = run(options.keys // BATCH * BATCH, scratch, *flags, tell=lambda line: print(line, flush=True))
    if result.elections or result.errors or (result.installed and not flags):
        sys.exit("\n".join(["FAILED", *dict.fromkeys(result.errors)]))
    shutil.rmtree(scratch)


if __name__ == "__main__":
    main()

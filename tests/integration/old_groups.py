"""Write the data of two groups that are killed in the middle of their work (`test_old_groups.py`)::

    python -m tests.integration.old_groups tests/data/COMMIT

Run it from a checkout of the released commit. Database 0 is spread. When the members are killed:

- group 1 has given up the slots MOVING, and group 2 has not taken them
- group 2 has prepared two cross-shard transactions, of which group 1 has committed one and not decided the other
  (in the data of 0.4.0, whose protocol differs, the two groups have swapped these roles)

groups-log.zip has this state in the logs, and groups-snapshot.zip in the snapshots. Both include the archive.
"""

import contextlib
import socket
import sys
import tempfile
import zipfile
from collections.abc import Iterator
from pathlib import Path

from raftkv.cli.main import main as raftkv_main
from raftkv.sharding.entries import is_change
from raftkv.sharding.moves.entries import Take
from raftkv.sharding.routing import Routing
from raftkv.sharding.transactions.entries import Commit, Resolve
from raftkv.sharding.transactions.sequencer import Sequencer
from tests.integration.cluster import Member, free_ports, wait_until
from tests.integration.groups import PATIENCE_S
from tests.integration.old_data import YEARS_MS
from tests.support.archives import wait_archived

PEER_PORTS = {1: 10_801, 2: 10_802}
"""The logs contain the peer addresses, so the ports are fixed. `free_ports` never returns them."""

MOVING = (7000, 8191)
"""These slots include the hash tag {c}. The tag {b} stays in group 1, and {a} in group 2."""

KEYS = [b"key:%d" % number for number in range(100)]
COMMITTED = ["{a}committed", "{b}committed"]
UNDECIDED = ["{a}undecided", "{b}undecided"]
DEADLINE_MS = 4_102_444_800_000
SCRIPT = b"return redis.call('LRANGE', KEYS[1], 0, -1)"


@contextlib.contextmanager
def two_groups(directory: Path) -> Iterator[tuple[Member, Member]]:
    """Yield the only member of each group, not started. Waits while another test uses PEER_PORTS."""
    address = f"127.0.0.1:{PEER_PORTS[1]}"
    flags = ["--storage-segment-bytes=65536", f"--session-ttl-ms={YEARS_MS}", f"--session-ttl-ms-max={YEARS_MS}"]
    first = Member(1, *free_ports(1), PEER_PORTS[1], directory / "1", [*flags, f"--members=1={address}"])
    second = Member(
        2, *free_ports(1), PEER_PORTS[2], directory / "2", [*flags, "--cluster-group=2", f"--join={address}"]
    )
    with socket.socket(socket.AF_UNIX) as lock:
        wait_until("the peer ports are free", lambda: _try_lock(lock), PATIENCE_S)
        try:
            yield first, second
        finally:
            first.kill()
            second.kill()


def _try_lock(lock: socket.socket) -> bool:
    try:
        lock.bind("\0raftkv-tests-old-groups")
    except OSError:
        return False
    return True


def wait_connected(*members: Member) -> None:
    def knows_both_leaders(member: Member) -> bool:
        groups = (member.status() or {}).get("groups", ())
        return [group[group.index(b"leader") + 1] for group in groups] == [1, 2]

    wait_until("the groups are connected", lambda: all(map(knows_both_leaders, members)), PATIENCE_S)


def start_archiving(members: tuple[Member, Member], directory: Path, *flags: str) -> None:
    """Start a new cluster, and wait until it uses its newest version and has an archive."""
    for member in members:
        member.start(f"--backup-directory={directory / 'archive'}", "--backup-log-every=1s", *flags)
    wait_connected(*members)
    wait_until("the groups agree on a version", lambda: all(each.status()["cluster_version"] for each in members))
    for member in members:
        wait_archived(member)


def pack(directory: Path, target: Path) -> None:
    with zipfile.ZipFile(target, "w", zipfile.ZIP_DEFLATED) as packed:
        for path in sorted(directory.rglob("*")):
            if path.name not in ("LOCK", "log.txt"):
                packed.write(path, path.relative_to(directory))


def serve_and_lose_requests() -> None:
    """Run a member that never sends the last steps of the second move and of the transactions."""
    send = Routing._send
    decide = Sequencer._decide

    def send_or_lose(routing, number, request) -> None:
        for argv in request.commands:
            lost = [Commit, Resolve]
            if routing._table and routing._table.move and tuple(routing._table.move.slots[0]) == MOVING:
                lost.append(Take)
            for kind in lost:
                if is_change(argv, kind):
                    print("lost", kind.__name__, flush=True)
                    return
        send(routing, number, request)

    def decide_or_lose(sequencer, round_) -> None:
        if "undecided" in repr(round_.work) and len(round_.prepared) == 2:
            print("lost Decide", flush=True)
        else:
            decide(sequencer, round_)

    Routing._send = send_or_lose
    Sequencer._decide = decide_or_lose
    raftkv_main()


def fill(member: Member) -> None:
    with member.client() as client:
        for key in KEYS:
            client("SET", key, key)
        client("RAFT.GROUP", "MOVE", 0, 2, "SLOTS", 8192, 16383)
        for key in COMMITTED + UNDECIDED:
            client("SET", key, 10, "PXAT", DEADLINE_MS)
        session = client("RAFT.SESSION", "OPEN")
        client("SET", "session", session)
        client("RAFT.ONCE", session, 1, "RPUSH", "{c}list", "x", "y")
        client("PEXPIREAT", "{c}list", DEADLINE_MS)
        client("SCRIPT", "LOAD", SCRIPT)


def leave_unfinished(member: Member) -> None:
    with member.client() as mover, member.client() as committed, member.client() as undecided:
        mover.send("RAFT.GROUP", "MOVE", 0, 2, "SLOTS", *MOVING)
        wait_until("the slots are given up", lambda: "lost Take" in member.log_text())
        for client, keys, line in ((committed, COMMITTED, "lost Commit"), (undecided, UNDECIDED, "lost Decide")):
            client("WATCH", *keys)
            client.send_all([["MULTI"], *(["INCR", key] for key in keys), ["EXEC"]])
            wait_until(f"the log says {line}", lambda line=line: line in member.log_text())
    with member.client() as client:  # a restore ends at the last moment that the archives of both groups reach
        client("DEL", "{a}none")
        client("DEL", "{b}none")


def write(directory: Path, *, with_snapshots: bool) -> None:
    with two_groups(directory) as members:
        for member in members:
            member._argv[2] = "tests.integration.old_groups"
        start_archiving(members, directory)
        fill(members[0])
        leave_unfinished(members[0])
        for member in members:
            wait_archived(member)
            if with_snapshots:
                with member.client() as client:
                    client("SAVE")


def main(target: Path) -> None:
    for place in ("log", "snapshot"):
        with tempfile.TemporaryDirectory() as directory:
            write(Path(directory), with_snapshots=place == "snapshot")
            pack(Path(directory), target / f"groups-{place}.zip")


if __name__ == "__main__":
    if sys.argv[1] == "serve":
        serve_and_lose_requests()
    else:
        main(Path(sys.argv[1]))

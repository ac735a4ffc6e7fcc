"""When the disks are full, writes are refused with a clear error, reads still work, and no member ends. A quota
simulates small disks."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.integration.cluster import Client, Cluster, Member, ReplyError, wait_until

pytestmark = [pytest.mark.processes, pytest.mark.long]

QUOTA_BYTES = 24 << 20
VALUE = b"v" * 50_000


@pytest.fixture
def small_disks(tmp_path: Path) -> Iterator[Cluster]:
    with Cluster(tmp_path, 3, "--storage-quota-bytes", str(QUOTA_BYTES)) as cluster:
        cluster.wait_leader()
        yield cluster


def set_quota(member: Member, size_bytes: int) -> None:
    with member.client() as client:
        client("CONFIG", "SET", "storage-quota-bytes", size_bytes)


def fill(client: Client) -> list[int]:
    """Write until the cluster refuses. Returns the acknowledged keys. The last command may have got no majority,
    because the disks became full at that moment."""
    acknowledged = []
    for number in range(10 * QUOTA_BYTES // len(VALUE)):
        try:
            client("SET", f"key:{number}", b"%d:" % number + VALUE)
        except ReplyError as error:
            refusal = str(error)
            if refusal.startswith("UNKNOWN "):
                continue
            break
        acknowledged.append(number)
    else:
        refusal = "the disks took ten times their quota"
    assert refusal.startswith("MISCONF The disks of too many members are full")
    return acknowledged


def can_write(member: Member) -> bool:
    with member.client() as client:
        try:
            return bool(client("SET", "probe", "x"))
        except ReplyError:
            return False


def check(member: Member, acknowledged: list[int]) -> None:
    with member.client() as client:
        for number in acknowledged:
            assert client("GET", f"key:{number}") == b"%d:" % number + VALUE


def test_a_full_disk_stops_all_members(small_disks: Cluster) -> None:
    """Once, all members stopped together, because they store the same data. Now writes are refused until there is room
    again."""
    members = list(small_disks)
    with members[0].client() as client:
        acknowledged = fill(client)
    for member in members:
        check(member, acknowledged)
        assert member.process is not None
        assert member.process.poll() is None
    assert sum("disk_full" in member.log_text() for member in members) >= 2
    for member in members:
        set_quota(member, 10 * QUOTA_BYTES)
    wait_until("writes are accepted again", lambda: can_write(members[0]))
    check(members[1], acknowledged)


def test_deleting_keys_makes_room(small_disks: Cluster) -> None:
    members = list(small_disks)
    with members[0].client() as client:
        acknowledged = fill(client)
        for number in acknowledged[1:]:
            assert client("DEL", f"key:{number}") == 1
    wait_until("writes are accepted again", lambda: can_write(members[0]), timeout_s=60)
    check(members[2], acknowledged[:1])


def test_a_leader_with_a_full_disk_hands_over(small_disks: Cluster) -> None:
    leader = small_disks.wait_leader()
    set_quota(leader, 1 << 20)
    others = [member for member in small_disks if member is not leader]
    wait_until("another member leads", lambda: small_disks.find_leader() in others)
    with leader.client() as client:
        for number in range(50):
            client("SET", f"key:{number}", b"%d:" % number + VALUE)
            assert client("GET", f"key:{number}") == b"%d:" % number + VALUE, "the leader answers for the full member"
    last = {member.id: (member.status() or {})["last"] for member in small_disks}
    assert last[leader.id] < min(last[member.id] for member in others), "the full member is sent no entries"
    set_quota(leader, QUOTA_BYTES)
    small_disks.wait_equal()

"""These commands once froze or killed all members. Now three real members survive them, and serve other clients
meanwhile."""

import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.integration.cluster import Client, Cluster, ReplyError, wait_until

pytestmark = [pytest.mark.long, pytest.mark.processes]


def pipeline(client: Client, *lines: str) -> list[object]:
    """Send all lines at once. Returns the replies, and the texts of errors."""
    for line in lines:
        client.send(*line.split())
    return [_reply(client) for _ in lines]


def _reply(client: Client) -> object:
    try:
        return client.receive()
    except ReplyError as error:
        return str(error)


def check_all_serve(cluster: Cluster) -> None:
    """Check that all members have applied every entry, and answer."""
    with cluster.wait_leader().client() as client:
        client("SET", "still here", 1)
    cluster.wait_equal()
    for member in cluster:
        with member.client() as client:
            assert client("GET", "still here") == b"1"


def test_random_members_asked_for_without_end_behind_a_write(cluster: Cluster, client: Client) -> None:
    """Once, the read was part of the log entry, and no member ever finished it."""
    client("SADD", "s", "one", "two")
    first, second = pipeline(client, "SET x 1", "SRANDMEMBER s -9223372036854775807")
    assert first == b"OK"
    assert "repeat too much work" in str(second)
    check_all_serve(cluster)


def test_random_fields_asked_for_without_end(cluster: Cluster, client: Client) -> None:
    """Once, the member never answered anybody again."""
    client("HSET", "h", "field", "value")
    [reply] = pipeline(client, "HRANDFIELD h -9223372036854775807")
    assert "repeat too much work" in str(reply)
    check_all_serve(cluster)


def test_sort_with_40000_patterns(cluster: Cluster, client: Client) -> None:
    """Once, this took 3.5 seconds, and four times as long for twice as many patterns."""
    client("RPUSH", "l", 3, 1, 2)
    assert len(client("SORT", "l", *["GET", "#"] * 40_000)) == 120_000
    client("RPUSH", "l", *range(10_000))
    [reply] = pipeline(client, "SORT l" + " GET #" * 40_000)
    assert "repeat too much work" in str(reply)
    check_all_serve(cluster)


def test_a_transaction_of_many_long_commands(cluster: Cluster, client: Client) -> None:
    client("SADD", "s", *range(100_000))
    queued = pipeline(client, "MULTI", *["SUNIONSTORE d s"] * 1000, "EXEC")
    assert "EXECABORT" in str(queued[-1])
    assert client("EXISTS", "d") == 0
    check_all_serve(cluster)


def test_others_are_served_between_the_long_commands_of_a_pipeline(cluster: Cluster, client: Client) -> None:
    """Once, the whole pipeline was one entry, and all clients waited for it."""
    client("SADD", "s", *range(100_000))
    index = cluster.wait_leader().status()["applied"]  # type: ignore[index]
    assert pipeline(client, *["SUNIONSTORE d s"] * 12) == [100_000] * 12
    assert cluster.wait_leader().status()["applied"] >= index + 6  # type: ignore[index]


# Memory


LIMIT_BYTES = 150 * 1024 * 1024


@pytest.fixture
def limited(tmp_path: Path) -> Iterator[Cluster]:
    """Only one member, because three would need three times the memory."""
    with Cluster(tmp_path, 1, "--redis-memory-bytes-max", str(LIMIT_BYTES)) as cluster:
        cluster.wait_leader()
        yield cluster


def used_bytes(client: Client) -> int:
    [line] = [line for line in client("INFO", "memory").splitlines() if line.startswith(b"used_memory:")]
    return int(line.split(b":")[1])


def test_five_strings_of_512_mb_in_240_bytes(limited: Cluster) -> None:
    """Once, these strings took 2.5 GB on every member, and the system killed all of them."""
    with limited.members[1].client() as client:
        replies = pipeline(client, *(f"SETRANGE k{number} 536870911 x" for number in range(5)))
        assert replies == [536870912] * 5
        assert used_bytes(client) < 700 * 1024 * 1024


def test_copies_of_a_long_string_in_one_pipeline(limited: Cluster) -> None:
    """Each command has a few bytes and makes a string of 5 MB. The member checks its memory between them."""
    with limited.members[1].client() as client:
        client("SET", "s", os.urandom(5_000_000))
        replies = pipeline(client, *(f"BITOP NOT k{number} s" for number in range(100)))
        assert replies[0] == 5_000_000
        assert "OOM" in str(replies[-1])
        assert used_bytes(client) < 2 * LIMIT_BYTES


def fill(client: Client, first: int = 0) -> int:
    """Write keys from number `first` on until there is no room. Returns the number of the next one."""
    for number in range(first, 100):
        client.send("SADD", f"k{number}", *(b"%d member %d" % (number, each) for each in range(50_000)))
        if "OOM" in str(_reply(client)):
            return number
    raise AssertionError("it is never full")


def is_writable(client: Client) -> bool:
    return pipeline(client, "SET again 1") == [b"OK"]


def test_del_makes_room(limited: Cluster) -> None:
    """Once, the memory of a deleted key was freed in slices, together with later entries. A full member accepts no
    entries, so it stayed full."""
    with limited.members[1].client() as client:
        keys = fill(client)
        client("DEL", *(f"k{number}" for number in range(keys // 2)))
        wait_until("writes are taken again", lambda: is_writable(client))


def test_del_makes_room_after_a_restart(limited: Cluster) -> None:
    """Once, a restarted member counted all its data as part of the program. So it stayed full for ever."""
    member = limited.members[1]
    with member.client() as client:
        keys = fill(client)
    member.kill()
    member.start("--redis-memory-bytes-max", str(LIMIT_BYTES * 2 // 3))
    wait_until("it serves", member.has_begun)
    limited.wait_leader()
    with member.client() as client:
        wait_until("it is full", lambda: not is_writable(client))
        client("DEL", *(f"k{number}" for number in range(keys)))
        wait_until("writes are taken again", lambda: is_writable(client))

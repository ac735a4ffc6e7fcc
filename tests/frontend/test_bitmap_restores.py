"""RESTORE of Roaring bitmaps, which the member with the client converts."""

import pytest

from raftkv.commands.refusals import WRONG_FOOTER
from raftkv.commands.replies import OK, Error, Simple
from raftkv.redis.rdb import roaring
from tests.import_export.newer_files import bitmap_payload

BITMAP = bitmap_payload(3, [1, 15])
BITS = b"\x40\x01\0"


@pytest.fixture
def follower(make_cluster):
    return make_cluster(voters=3, at=2)


def replies(client, *commands):
    client.send(*([BITMAP if word == "P" else word.encode() for word in line.split()] for line in commands))
    return [client.wait() for _ in commands]


def test_a_bitmap_becomes_a_string_in_its_place_of_the_pipeline(follower, monkeypatch):
    client = follower.connect()
    found = replies(client, "SET a old", "RESTORE a 0 P", "restore a 90000 P REPLACE", "GET a", "TTL a")
    assert found == [OK, Error("BUSYKEY Target key name already exists."), OK, BITS, 90]
    monkeypatch.setattr(roaring, "pyroaring", None)  # the log must not need the library
    follower.restart(3)
    follower.advance(1000)
    assert follower.keys_at(3, 0) == [b"a"]


def test_transactions_and_exactly_once_writes_convert_too(follower):
    client = follower.connect()
    queued = Simple("QUEUED")
    assert replies(client, "MULTI", "RESTORE a 0 P", "GET a", "EXEC") == [OK, queued, queued, [OK, BITS]]
    session = client.ask("RAFT.SESSION OPEN")
    once = f"RAFT.ONCE {session} 1 RESTORE b 0 P"
    assert replies(client, once, once, "GET b") == [OK, OK, BITS]


def test_a_script_cannot_restore_a_bitmap(client):
    assert (
        "cannot be restored by a script"
        in replies(client, "EVAL return(redis.call(unpack(ARGV))) 0 RESTORE a 0 P")[0].text
    )


@pytest.mark.parametrize(
    ("payload", "error"),
    [
        (BITMAP[:-1] + b"x", WRONG_FOOTER.text),
        (bitmap_payload(1, [8]), "ERR Bad data format"),
        (bitmap_payload(2**26 + 1, [8]), "too large for a command"),
        (bitmap_payload(2**59, [2**61]), "too large for a command"),
    ],
)
def test_a_wrong_bitmap_changes_nothing(client, payload, error):
    client.ask("SET a old")
    assert error in client.call(b"RESTORE", b"a", b"0", payload, b"REPLACE").text
    assert client.ask("GET a") == b"old"


def test_other_clients_are_served_between_the_steps(follower):
    restoring, leaving, other = (follower.connect() for _ in range(3))
    for client in (leaving, restoring):
        client.post([b"RESTORE", b"a", b"0", bitmap_payload(2**20, range(0, 2**23, 2**16)), b"REPLACE"])
    other.post([b"PING"])
    for _ in range(5):
        follower.step()
    assert (restoring.is_silent, other.is_silent) == (True, False)
    leaving.close()
    follower.run()
    assert (restoring.wait(), restoring.ask("BITCOUNT a")) == (OK, 128)

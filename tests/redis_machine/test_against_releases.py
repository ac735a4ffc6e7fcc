"""A release and today's code apply the same entries, at the release's machine version. Replies, cost units and states
must be equal. Another cost would move the point at which a replay aborts a script or defers commands."""

import re

import pytest

from raftkv.redis.engine.versions import NEWEST
from tests.faults.topology import check_out
from tests.redis_machine import release_player
from tests.redis_machine.release_log import Log, payments
from tests.support.releases import RELEASES, played_by, releases_since

pytestmark = pytest.mark.long


def state_hash(name, version, snapshot):
    machine = release_player.make_machine(name, version)
    machine.restore(iter(snapshot))
    return machine.state_hash()


def with_shortest_doubles(reply):
    """Up to 0.3.0, RESP3 sent doubles with 17 digits. They have the same values."""
    return re.sub(rb"(?m)^,([-+.e0-9]+)\r$", lambda found: b",%r\r" % float(found[1]), reply)


def differences(checkout, name, version, entries):
    released = played_by(release_player, checkout, name, version, entries)
    played = zip(entries, released, release_player.play(name, version, entries), strict=True)
    for index, (entry, old, new) in enumerate(played, 1):
        if old == new:
            continue
        if entry is None:
            if state_hash(name, version, old) != state_hash(name, version, new):
                yield f"the states differ before entry {index}"
            continue
        replies = {with_shortest_doubles(each) if version <= 11 else each for each in (old[0], new[0])}
        if len(replies) > 1 or old[1] not in (None, new[1]):
            yield f"entry {index}, {entry!r:.300}: {old[0]!r:.200} for {old[1]} units, now {new[0]!r:.200} for {new[1]}"


@pytest.mark.parametrize("release", releases_since("0.1.0", pytest.mark.deep))
def test_entries_of_the_redis_machine(release):
    version = RELEASES[release].machine_version
    assert version <= NEWEST
    found = list(differences(check_out(release), "redis", version, Log(version).entries))
    assert not found, "\n".join([f"{len(found)} differences", *found[:10]])


@pytest.mark.parametrize("release", releases_since("0.6.0", pytest.mark.deep))
def test_entries_of_a_declared_machine(release):
    assert list(differences(check_out(release), "ledger", 1, list(payments()))) == []

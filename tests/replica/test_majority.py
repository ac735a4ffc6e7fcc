"""Each member compares its own hash with those of all members, and finds out whether it is the one that differs."""

from collections.abc import Callable

import pytest

from raftkv.machine.digests import sum_bytes
from raftkv.machine.interface import Context
from raftkv.redis.machine import RedisMachine
from raftkv.replica.events import StateDifference
from raftkv.replica.parts.consistency_check import DIGEST_VERSION, MajorityCheck
from raftkv.replica.system.machine import SystemMachine
from raftkv.replica.system.machine_record import MachineRecord
from raftkv.wire.peer import StateDigest

THREE, FOUR = {1, 2, 3}, {1, 2, 3, 4}


def more_than_half(voters: set[int]) -> Callable[[set[int]], bool]:
    return lambda members: 2 * len(members & voters) > len(voters)


def check(own: bytes, others: dict[int, bytes], voters: set[int], *, own_first: bool) -> StateDifference | None:
    told: list[StateDifference] = []
    majority = MajorityCheck(1, more_than_half(voters), told.append)
    digests = {1: own, **others} if own_first else {**others, 1: own}
    for member, digest in digests.items():
        majority.on_digest(member, StateDigest(2, 9, digest, "1.1"))
    return told[-1] if told else None


@pytest.mark.parametrize("own_first", [True, False])
@pytest.mark.parametrize(
    ("own", "others", "voters", "differs"),
    [
        (b"a", {2: b"a", 3: b"a"}, THREE, False),
        (b"b", {2: b"a", 3: b"a"}, THREE, True),
        (b"a", {2: b"a", 3: b"b"}, THREE, False),
        (b"a", {2: b"b", 3: b"c"}, THREE, False),  # there is no majority for any hash
        (b"a", {2: b"b"}, THREE, False),  # member 3 has not answered
        (b"a", {2: b"b"}, {1, 2}, False),
        (b"a", {2: b"b", 3: b"b"}, FOUR, False),  # two of four are no majority
        (b"", {2: b"b", 3: b"b"}, THREE, False),  # this member was busy
        (b"a", {2: b"a", 7: b"b", 8: b"b", 9: b"b"}, THREE, False),  # learners do not count for the majority
        (b"b", {2: b"a", 3: b"a"}, {2, 3, 4}, True),  # this member is a learner
    ],
)
def test_a_member_differs_when_a_majority_has_another_hash(
    own: bytes, others: dict[int, bytes], voters: set[int], differs: bool, own_first: bool
) -> None:
    assert (check(own, others, voters, own_first=own_first) is not None) is differs


@pytest.mark.parametrize("message", [StateDigest(2, 8, b"b", "1.1"), StateDigest(2, 9, b"b", "2.1")])
def test_hashes_of_another_mark_or_another_release_do_not_count(message: StateDigest) -> None:
    told: list[StateDifference] = []
    majority = MajorityCheck(1, more_than_half(THREE), told.append)
    majority.on_digest(1, StateDigest(2, 9, b"a", "1.1"))
    majority.on_digest(2, message)
    majority.on_digest(3, message)
    assert not told


def test_the_hash_of_a_known_state() -> None:
    """During a rolling upgrade, members of two releases compare their hashes. If this test fails because your change
    gives the same state another hash, raise DIGEST_VERSION, and then put the new hash here."""
    machine = RedisMachine()
    commands = [b"SET s 1", b"HSET h a 1", b"RPUSH l a b", b"SADD t a", b"ZADD z 1.5 a", b"SETEX e 100 1"]
    machine.handle_write(Context(index=1, term=1, time_ms=1000, seed=1), [line.split() for line in commands])
    system = SystemMachine(machine)
    system.record = MachineRecord(version=18, base_version=18, format=11)
    digests = [*system.digests(), *machine.digests()]
    assert (DIGEST_VERSION, sum_bytes(sum(digests)).hex()[:16]) == (3, "82e2f831e2b03c83")

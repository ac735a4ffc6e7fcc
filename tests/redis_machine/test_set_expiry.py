"""Members of sets with a time to live. Redis has them from 8.12 on."""

from random import Random

import pytest

from raftkv.commands.refusals import WRONG_TYPE
from raftkv.commands.replies import OK, Error, SetReply
from raftkv.redis.engine import database
from raftkv.redis.machine import RedisMachine
from tests.redis_machine.casework import MachineClient, cases, context, error, words

LATE, LATER = 9_999_999_998, 9_999_999_999

CASES = cases(
    {
        "SEXPIRE and its relatives": [
            ("SEXPIRE s 9 MEMBERS 1 1", [-2]),
            ("SADD s 1 2 3", 3),
            ("SEXPIRE s 9 XX MEMBERS 2 1 4", [0, -2]),
            ("OBJECT ENCODING s", b"intset"),
            (f"SEXPIREAT s {LATE} MEMBERS 2 1 2", [1, 1]),
            (f"SPEXPIREAT s {LATER}000 MEMBERS 2 2 3 GT", [1, 0]),
            ("SADD s 1", 0),
            ("SEXPIRETIME s MEMBERS 4 1 2 3 4", [LATE, LATER, -1, -2]),
            ("SPEXPIRETIME s MEMBERS 1 1", [LATE * 1000]),
            ("SPERSIST s MEMBERS 3 1 3 4", [1, -1, -2]),
            ("STTL s MEMBERS 1 1", [-1]),
            ("SPEXPIRE s 0 MEMBERS 4 1 2 3 3", [2, 2, 2, -2]),
            ("SPTTL s MEMBERS 1 1", [-2]),
            ("STTL s FIELDS 1 1", error("Mandatory argument MEMBERS is missing or not at the right position")),
            ("STTL s MEMBERS 2 1", error("The `nummembers` parameter must match the number of arguments")),
            ("SEXPIRE s 9 MEMBERS 0 1", error("Parameter `numMembers` should be greater than 0")),
            ("HSET h a 1", 1),
            ("SEXPIRE h 9 MEMBERS 1 a", WRONG_TYPE),
        ],
        "SADDEX": [
            ("SADDEX s MXX MEMBERS 1 a", 0),
            ("SADDEX s EX 0 MEMBERS 1 a", 0),
            ("EXISTS s", 0),
            (f"SADDEX s EXAT {LATE} MEMBERS 2 a b", 1),
            (f"SADDEX s MEMBERS 2 a b EXAT {LATE}", 0),
            ("SADDEX s MNX MEMBERS 2 a c", 0),
            ("SADDEX s KEEPTTL MEMBERS 2 a c", 1),
            ("SADDEX s MXX MEMBERS 1 b", 1),
            ("SEXPIRETIME s MEMBERS 3 a b c", [LATE, -1, -1]),
            ("SADDEX s MNX MXX MEMBERS 1 a", error("Only one of MXX or MNX arguments can be specified")),
            ("SADDEX s PXAT 1 MEMBERS 4 a b c d", 1),
            ("EXISTS s", 0),
        ],
        "a member takes its TTL to another key": [
            (f"SADDEX s EXAT {LATE} MEMBERS 3 a b c", 1),
            (f"SADDEX t EXAT {LATER} MEMBERS 1 a", 1),
            ("SADD t b d", 2),
            ("SUNIONSTORE u s t", 4),
            ("SEXPIRETIME u MEMBERS 4 a b c d", [LATER, LATE, LATE, -1]),
            ("SINTERSTORE u t s", 2),
            ("SEXPIRETIME u MEMBERS 2 a b", [LATE, LATE]),
            ("SDIFFSTORE u s t", 1),
            ("COPY u v", 1),
            ("SMOVE v t c", 1),
            ("SMOVE t s b", 1),
            ("SEXPIRETIME t MEMBERS 1 c", [LATE]),
            ("SEXPIRETIME s MEMBERS 1 b", [-1]),
        ],
        "a set ends with its last member": [
            ("SADDEX s PX 100 MEMBERS 1 a", 1),
            ("SADDEX s PX 200 MEMBERS 1 b", 1),
            ("RENAME s t", OK),
            ("@advance 100", None),
            ("SMEMBERS t", SetReply([b"b"])),
            ("SPTTL t MEMBERS 2 a b", [-2, 100]),
            ("@advance 100", None),
            ("DBSIZE", 0),
        ],
    }
)

LINES = """
SADD K M M | SADDEX K PX T MEMBERS 3 M M M | SADDEX K PX T MEMBERS 2 M M | SADDEX K MXX KEEPTTL MEMBERS 1 M | SREM K M
SPEXPIRE K T MEMBERS 2 M M | SPERSIST K MEMBERS 1 M | SPTTL K MEMBERS 2 M M | SMOVE K K M | SPOP K | SPOP K 2 | SCARD K
SMEMBERS K | SISMEMBER K M | SINTER K K | SUNIONSTORE K K K | SINTERSTORE K K K | SDIFFSTORE K K K | COPY K K REPLACE
ZUNIONSTORE z 2 K K | SORT K ALPHA STORE l | SORT_RO K ALPHA | SSCAN K 0 COUNT 99 | EXISTS K | SRANDMEMBER K 99
"""


def unordered(reply):
    reply = reply.items if isinstance(reply, SetReply) else reply
    return sorted(map(repr, map(unordered, reply))) if isinstance(reply, list) else reply


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(4))
def test_no_command_sees_a_member_that_is_still_to_be_removed(monkeypatch, seed):
    """One machine removes expired members at once, and the other one only when a command does."""
    chance, prompt, late = Random(seed), MachineClient(), MachineClient()
    choices = {"K": "abc", "M": "123456", "T": ["5", "20", "60"]}
    lines = [line for row in LINES.strip().splitlines() for line in row.split(" | ")]
    for _ in range(1500):
        argv = [chance.choice(choices.get(word, [word])).encode() for word in chance.choice(lines).split()]
        step_ms, replies = chance.choice([0, 0, 1, 9]), []
        for client, most in ((prompt, 1000), (late, 0)):
            monkeypatch.setattr(database, "SWEEP_FIELDS_MAX", most)
            client.advance(step_ms)
            replies.append(client.call(*argv))
        if argv[0] == b"SPOP":  # the two may have their members in different orders
            assert len(repr(replies[0])) == len(repr(replies[1])), argv
            for client in (prompt, late):
                client.call(b"DEL", argv[1])
        else:
            assert unordered(replies[0]) == unordered(replies[1]), argv
    restored = RedisMachine()
    restored.restore(iter(list(late.machine.snapshot())))
    assert restored.state_hash() == late.machine.state_hash()


def test_a_payload_has_the_deadlines_and_needs_the_version():
    client = MachineClient()
    for line in ("SADD s a b", f"SEXPIREAT s {LATE} MEMBERS 1 a"):
        client.call(*words(line))
    restore = [b"RESTORE", b"t", b"0", client.call(b"DUMP", b"s")]
    old = context(99)
    old.version = 19
    assert RedisMachine().handle_write(old, [restore]) == [error("Bad data format")]
    assert client.call(*restore) == OK
    assert client.call(*words("SEXPIRETIME t MEMBERS 2 a b")) == [LATE, -1]


def test_no_member_gets_a_deadline_before_all_shards_can_load_it():
    client = MachineClient()
    client.call(*words("SADDEX s EX 9 MEMBERS 1 a"))
    client.machine.keyspace.cluster_version = 19
    restore = [b"RESTORE", b"t", b"0", client.call(b"DUMP", b"s")]
    for argv in (words("SADDEX t EX 9 MEMBERS 1 a"), words("SEXPIRE s 99 MEMBERS 1 a"), restore):
        assert isinstance(client.call(*argv), Error)
    assert (client.call(b"DBSIZE"), client.call(*words("STTL s MEMBERS 1 a"))) == (1, [9])

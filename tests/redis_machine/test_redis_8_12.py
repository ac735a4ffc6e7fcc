"""Old commands answer as in Redis 8.12, and RESTORE reads newer payloads. Older entries keep their meaning."""

import pytest

from raftkv.commands.refusals import WRONG_FOOTER
from raftkv.commands.replies import OK
from raftkv.machine.interface import changes_of
from raftkv.redis.machine import RedisMachine
from raftkv.redis.rdb.payload import with_footer
from tests.redis_machine.casework import error
from tests.redis_machine.rdb.made import length, string
from tests.redis_machine.test_newer_replies import entry_of, execute

MIDDLE_PENDING = "; ".join(
    [
        *(f"XADD s {number} a b" for number in range(1, 301)),
        "XGROUP CREATE s g 0; XREADGROUP GROUP g c STREAMS s >",
        " ".join(["XACK s g", *map(str, (*range(1, 101), *range(201, 301)))]),
    ]
)
BAD_DATA = error("Bad data format")


@pytest.mark.parametrize(
    ("lines", "older", "newer"),
    [
        (f"{MIDDLE_PENDING}; XTRIM s MAXLEN 150 ACKED", 100, 150),
        (f"{MIDDLE_PENDING}; XADD s ACKED MAXLEN 150 301 a b; XLEN s", 201, 150),
        (
            f"ZADD z 0.1 {'m' * 65}; ZSCAN z 0",
            [b"0", [b"m" * 65, b"0.10000000000000001"]],
            [b"0", [b"m" * 65, b"0.1"]],
        ),
    ],
    ids=["XTRIM", "XADD", "ZSCAN"],
)
def test_replies_by_version(lines, older, newer):
    assert [execute(RedisMachine(), lines, version)[0] for version in (19, 20)] == [older, newer]


@pytest.mark.parametrize(
    ("ttl", "payload", "older", "newer"),
    [
        (0, with_footer(b"\0" + string(b"v"), 81), WRONG_FOOTER, OK),
        (0, with_footer(b"\0" + string(b"v"), 999), WRONG_FOOTER, OK),
        (0, with_footer(b"\x17\0", 81), WRONG_FOOTER, BAD_DATA),
        (0, with_footer(b"\x1f\1" + length(1) + string(b"f") + string(b"v"), 17), BAD_DATA, OK),
        (0, with_footer(b"\x1f\1" + length(1) + string(b"f") + string(b"v"), 81), WRONG_FOOTER, BAD_DATA),
        (0, with_footer(b"\x1f\1" + length(0), 17), BAD_DATA, BAD_DATA),
        (2**63 - 1, with_footer(b"\0" + string(b"v")), OK, error("invalid expire time in 'restore' command")),
        (0, b"\0" + string(b"v") + b"\x11\0" + bytes(8), WRONG_FOOTER, OK),
        (0, b"\0" + string(b"v") + bytes(10), WRONG_FOOTER, WRONG_FOOTER),
        (2**63 - 1, b"wrong", WRONG_FOOTER, WRONG_FOOTER),
    ],
)
def test_restore_by_version(ttl, payload, older, newer):
    argv = [b"RESTORE", b"k", b"%d" % ttl, payload]
    assert [RedisMachine().handle_write(entry_of(version), [argv])[0] for version in (19, 20)] == [older, newer]


@pytest.mark.parametrize(("version", "fields", "nacked"), [(19, [], None), (20, [100, 100, 0, 0, 0, 0], 1)])
def test_xinfo_has_the_fields_of_producers_and_the_entries_given_back(version, fields, nacked):
    lines = "XADD s 1 a b; XADD s 2 a b; XGROUP CREATE s g 0; XREADGROUP GROUP g c STREAMS s >; XNACK s g FAIL IDS 1 2"
    info, _ = execute(RedisMachine(), f"{lines}; XINFO STREAM s FULL", version)
    assert [value for name, value in info.items() if name.startswith((b"idmp", b"pids", b"iids"))] == fields
    assert info[b"groups"][0].get(b"nacked-count") == nacked


@pytest.mark.parametrize(("version", "events"), [(19, [b"lpop", b"rpush"]), (20, [b"rpush", b"lpop"])])
def test_the_events_of_a_rotation_by_version(version, events):
    machine = RedisMachine()
    changes_of(machine).report_events("Kl", lambda channel, text: None)
    _, entry = execute(machine, "LPUSH a 1 2; LMOVEM a a LEFT RIGHT", version)
    assert [text for _, text, _ in entry.published] == [b"lpush", *events]

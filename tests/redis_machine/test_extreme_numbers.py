"""Extreme numbers in lines that are otherwise correct. Random lines (tests/hostile/extremes.py) seldom get this far:
their counts, groups and IDs do not fit together."""

import pytest

from raftkv.commands.replies import Error
from raftkv.redis.machine import RedisMachine
from tests.hostile.extremes import DOUBLES, INTEGERS
from tests.redis_machine.casework import MachineClient, words

DATA = (
    *("XADD s 1 f v", "XADD s 2 f v", "XGROUP CREATE s g 0", "XREADGROUP GROUP g ann COUNT 1 STREAMS s >"),
    *("RPUSH l a b c", "SADD set a b", "GEOADD geo 2 2 a"),
)
LINES = (
    "MSETEX 1 a b PX 100",
    "INCREX n BYINT 1 LBOUND 0 UBOUND 5 SATURATE EXAT 1900000000 ENX",
    "INCREX n BYFLOAT 1 LBOUND 0 UBOUND 5 SATURATE",
    "LMOVEM l m LEFT RIGHT EXACTLY 2 BULK",
    "ZMOVE geo to BYSCORE 0 1e99 COUNT 1",
    "ZMOVEMEMBER geo to MEMBERS 1 a",
    "SDIFFCARD 1 set LIMIT 1",
    "GEOSEARCHSTORE to geo BYPOLYGON 3 0 0 9 1 1 9 COUNT 1 STOREDIST",
    "XADD s DELREF IDMP p 1 MAXLEN ~ 1 LIMIT 5 * f v",
    "XTRIM s MINID ~ 2 LIMIT 5 ACKED",
    "XCFGSET s IDMP-DURATION 1 IDMP-MAXSIZE 1",
    "XDELEX s ACKED IDS 1 1",
    "XACKDEL s g DELREF IDS 1 1",
    "XNACK s g SILENT IDS 1 1 RETRYCOUNT 1 FORCE",
    "XREADGROUP GROUP g bob COUNT 1 MAXCOUNT 9 MAXSIZE 9 CLAIM 0 STREAMS s >",
    "XREAD MAXCOUNT 1 MAXSIZE 1 STREAMS s 0",
)


def after(argv: list[bytes]) -> tuple[MachineClient, object]:
    client = MachineClient()
    for line in DATA:
        client.call(*line.encode().split())
    return client, client.call(*argv)


@pytest.mark.long
@pytest.mark.parametrize("line", LINES)
def test_nothing_raises_and_the_state_can_be_saved(line: str) -> None:
    argv = words(line)
    assert not isinstance(after(argv)[1], Error)
    extremes = (*INTEGERS, *DOUBLES) if "BYFLOAT" in line or "BYPOLYGON" in line else INTEGERS
    for at in (at for at, word in enumerate(argv) if word.isdigit()):
        for number in extremes:
            client, _ = after([*argv[:at], number, *argv[at + 1 :]])
            client.call(*b"XREADGROUP GROUP g eve CLAIM 0 STREAMS s >".split())
            assert not isinstance(client.call(b"RESTORE", b"t", b"0", client.call(b"DUMP", b"s")), Error)
            restored = RedisMachine()
            restored.restore(client.machine.snapshot())
            assert restored.state_hash() == client.machine.state_hash()

"""A stream that is imported in parts keeps its pending entries and its counters, also where messages are gone."""

from random import Random

import pytest

from raftkv.import_export.values import PART_BYTES
from tests.support.forked import run_raftkv

pytestmark = [pytest.mark.processes, pytest.mark.redis, pytest.mark.long]

STREAMS, ENTRIES = 12, 3000
DIFFERING = {b"radix-tree-keys", b"radix-tree-nodes", b"seen-time", b"active-time", b"lag"}
"""`lag` is not stored, and Redis 7 computes it in another way (`tests/redis_machine/differences.py`)."""

FILL = """
for number = 1, ARGV[1] do
    redis.call('XADD', KEYS[1], number .. '-0', 'field', string.rep('x', 400))
end
"""


def write_stream(redis, name, random):
    """A third of the streams have had no XDEL, and a third no XTRIM."""
    redis("EVAL", FILL, 1, name, ENTRIES)
    kind = name % 3
    for group in range(random.randint(2, 4)):
        redis("XGROUP", "CREATE", name, group, random.choice([0, 0, random.randrange(ENTRIES)]))
        redis("XGROUP", "CREATECONSUMER", name, group, "idle")
        for _ in range(random.randint(1, 6)):
            redis(
                "XREADGROUP", "GROUP", group, random.randrange(3), "COUNT", random.randint(1, 900), "STREAMS", name, ">"
            )
        redis("XACK", name, group, *random.sample(range(1, ENTRIES), ENTRIES // 3))
        redis("XCLAIM", name, group, "other", 0, *random.sample(range(1, ENTRIES), 100))
    if kind != 0:
        redis("XDEL", name, *random.sample(range(1, ENTRIES), 300), *random.choice([[], [ENTRIES]]))
    if kind != 1:
        redis("XTRIM", name, "MINID", random.randint(100, ENTRIES // 2))
    assert redis("XLEN", name) * 400 > PART_BYTES


def comparable(reply):
    """Return a reply of XINFO with dicts for its maps, without the fields that may differ."""
    info = dict(zip(reply[::2], reply[1::2], strict=True))
    for name in {b"groups", b"consumers"} & info.keys():
        info[name] = [comparable(each) for each in info[name]]
    return {name: value for name, value in info.items() if name not in DIFFERING}


def assert_same(imported, expected):
    """Newer servers have more fields than older ones. Only those of both are compared."""
    for name in imported.keys() & expected.keys():
        if name in (b"groups", b"consumers"):
            for pair in zip(imported[name], expected[name], strict=True):
                assert_same(*pair)
        else:
            assert imported[name] == expected[name], name


def content_of(server):
    content = {}
    for name in range(STREAMS):
        info = comparable(server("XINFO", "STREAM", name, "FULL", "COUNT", 0))
        for group in info[b"groups"]:
            pending = server("XPENDING", name, group[b"name"], "-", "+", ENTRIES)
            group[b"XPENDING"] = [(at, consumer, count) for at, consumer, _, count in pending]
            group[b"XPENDING summary"] = server("XPENDING", name, group[b"name"])
        content[name] = info
    return content


def first_start(volume):
    return volume.server().ready()


def import_command(volume):
    server = volume.serve().ready()
    code, output = run_raftkv("import", volume / "dump.rdb", "--at", f":{server.port}")
    assert code == 0, output
    return server


@pytest.mark.parametrize(("seed", "start"), [(1, first_start), (2, import_command)])
def test_random_streams_are_those_of_redis(volume, program, seed, start):
    redis, random = volume.redis(program=program).ready(), Random(seed)
    for name in range(STREAMS):
        write_stream(redis, name, random)
    expected = content_of(redis)
    redis("SAVE")
    redis.kill()
    for name, imported in content_of(start(volume)).items():
        assert_same(imported, expected[name])

"""What nodes of a Redis Cluster tell. `tests/integration/test_redis_cluster.py` has real ones."""

import pytest

from raftkv.commands.keys import hash_slot
from raftkv.import_export import redis_cluster
from raftkv.import_export.source import SourceAddress

NODES = """\
a :7000@17000 myself,master - 0 0 1 connected 0-2 7 [7->-b]
b ::1:7001@17001,second,shard-id=9 master - 0 0 2 connected 3-6
c 127.0.0.3:7002@17002,,shard-id=8 master,fail? - 0 0 3 connected 8
d 127.0.0.4:7003@17003 slave a 0 0 1 connected
e 127.0.0.5:7004@17004 master,fail - 0 0 0 disconnected
"""


@pytest.mark.parametrize(("scheme", "second"), [("redis", "[::1]"), ("rediss", "second")])
async def test_the_masters_that_have_slots(monkeypatch: pytest.MonkeyPatch, scheme: str, second: str) -> None:
    async def answer_of(*_: object) -> str:
        return NODES

    monkeypatch.setattr(redis_cluster, "answer_of", answer_of)
    masters = await redis_cluster.masters_of(SourceAddress.parse(f"{scheme}://first:1"))
    assert [(str(each.address), each.slots, each.is_migrating) for each in masters] == [
        (f"{scheme}://first:1", {0, 1, 2, 7}, True),
        (f"{scheme}://{second}:7001", {3, 4, 5, 6}, False),
        (f"{scheme}://127.0.0.3:7002", {8}, False),
    ]


@pytest.mark.parametrize("pattern", [b"%d", b"key:%d", b"user:%08d:name", b"{%x}:cart"])
def test_only_a_missing_master_leaves_a_gap(pattern: bytes) -> None:
    slots = [hash_slot(pattern % number) for number in range(1000)]
    assert not any(redis_cluster.gap_in({*slots[:count]}) for count in (0, 3, 200, 1000))
    assert redis_cluster.gap_in({slot for slot in slots if slot > 5460}).startswith("0 to ")

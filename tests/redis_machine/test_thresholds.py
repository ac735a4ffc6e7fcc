"""Thresholds of encodings can have any value, but take effect only up to a cap."""

import pytest

from raftkv.commands.replies import OK
from raftkv.machine.interface import Context
from raftkv.machine.internal_commands import configure_command
from raftkv.redis.engine.thresholds import Thresholds
from raftkv.redis.machine import RedisMachine
from tests.redis_machine.casework import START_MS, MachineClient, words

RAISED = dict.fromkeys(Thresholds.__struct_fields__, 2**31 - 1)
RELEASE_0_4 = 12
TYPES = [
    ("HSET k {0} v", b"listpack", b"hashtable"),
    ("SADD k {0}", b"intset", b"hashtable"),
    ("ZADD k {0} {0}", b"listpack", b"skiplist"),
]


def apply(client: MachineClient, commands: list[list[bytes]], version: int = RedisMachine.version) -> list:
    client.index += 1
    entry = Context(index=client.index, term=1, time_ms=START_MS, seed=1, version=version)
    return client.machine.handle_write(entry, commands)


def adding(line: str, count: int) -> list[list[bytes]]:
    return [words(line.format(number)) for number in range(1, count + 1)]


@pytest.mark.parametrize(("line", "compact", "large"), TYPES)
def test_a_collection_is_compact_up_to_the_cap(line: str, compact: bytes, large: bytes) -> None:
    client = MachineClient()
    assert apply(client, [configure_command(RAISED), *adding(line, 1024)])[0] == OK
    assert client.call(b"OBJECT", b"ENCODING", b"k") == compact
    client.call(*words(line.format(0)))
    assert client.call(b"OBJECT", b"ENCODING", b"k") == large


@pytest.mark.parametrize(("line", "compact", "large"), TYPES)
def test_old_entries_have_no_cap_and_the_next_new_member_converts(line: str, compact: bytes, large: bytes) -> None:
    replayed, restored = MachineClient(), MachineClient()
    apply(replayed, [configure_command(RAISED)], RELEASE_0_4)
    restored.machine.restore(replayed.machine.snapshot())
    for client in (replayed, restored):
        apply(client, adding(line, 1100), RELEASE_0_4)
        assert client.call(b"OBJECT", b"ENCODING", b"k") == compact
        client.call(*words(line.format(0)))
        assert client.call(b"OBJECT", b"ENCODING", b"k") == large
    assert replayed.machine.state_hash() == restored.machine.state_hash()


@pytest.mark.parametrize("limit", [0, 2**31 - 1])
@pytest.mark.parametrize(("version", "nodes"), [(RELEASE_0_4, 1), (RedisMachine.version, 3)])
def test_stream_nodes_have_a_cap(limit: int, version: int, nodes: int) -> None:
    client = MachineClient()
    unlimited = configure_command({"stream_node_max_entries": limit, "stream_node_max_bytes": limit})
    apply(client, [unlimited, *adding("XADD k {0} f " + "v" * 1000, 40)], version)
    assert client.call(b"XINFO", b"STREAM", b"k")[b"radix-tree-keys"] == nodes


def test_settings_and_snapshots_have_the_configured_values() -> None:
    client, restored = MachineClient(), RedisMachine()
    for name, value in RAISED.items():
        client.call(*configure_command({name: value}))
    restored.restore(client.machine.snapshot())
    assert RAISED.items() <= restored.settings().items()
    assert restored.state_hash() == client.machine.state_hash()

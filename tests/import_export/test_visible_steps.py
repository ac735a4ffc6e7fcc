"""What clients see between the transactions that build a large key."""

import pytest

from raftkv.import_export import loading, values
from tests.import_export.files import key, rdb, store
from tests.redis_machine.casework import MachineClient
from tests.support.carrier import MachineCarrier, load


class WatchedCarrier(MachineCarrier):
    """Sends a client's commands after each transaction, and keeps their replies."""

    def __init__(self, *lines):
        super().__init__()
        self.seen = {line: [] for line in lines}

    async def carry(self, steps):
        outcomes = await super().carry(steps)
        for line, replies in self.seen.items():
            replies.append(self.call(0, *line.split()))
        return outcomes


def watch(tmp_path, source_lines, *lines):
    source, carrier = MachineClient(), WatchedCarrier(*lines)
    for line in source_lines:
        source.call(*line.encode().split())
    assert load(carrier, store(tmp_path, rdb(14, key(b"k", source.call(b"DUMP", b"k"))))).is_complete
    assert any(step.position.half for step in carrier.steps)
    return carrier.seen.values()


@pytest.fixture(autouse=True)
def smallest_steps(monkeypatch):
    monkeypatch.setattr(values, "PART_BYTES", 2)
    monkeypatch.setattr(loading, "BATCH_COMMANDS_MAX", 1)


JOBS = [*(f"XADD k {number} job {number}" for number in range(1, 7)), "XGROUP CREATE k g 0", "XGROUP CREATE k h 0"]


def test_a_consumer_gets_no_acknowledged_message(tmp_path):
    done = [*JOBS, "XREADGROUP GROUP g w COUNT 4 STREAMS k >", "XACK k g 1 2 4"]
    [replies] = watch(tmp_path, done, "XREADGROUP GROUP g w STREAMS k >")
    assert not any("job" in str(reply) for reply in replies[:-1])
    assert [f"b'{number}-0'" in str(replies[-1]) for number in range(1, 7)] == [False] * 4 + [True] * 2


def test_no_reader_gets_a_placeholder(tmp_path):
    trimmed = [*JOBS, "XREADGROUP GROUP g w STREAMS k >", "XREADGROUP GROUP h w STREAMS k >", "XTRIM k MINID 4"]
    [ranges] = watch(tmp_path, trimmed, "XRANGE k - 3")
    assert not any(ranges)


def test_a_string_comes_whole(tmp_path):
    [texts] = watch(tmp_path, ["SET k abcdefghij"], "GET k")
    assert texts == [b"abcdefghij"]


def test_a_huge_string_comes_in_several_transactions(tmp_path, monkeypatch):
    monkeypatch.setattr(loading, "UNFINISHED_BYTES_MAX", 20)
    [texts] = watch(tmp_path, ["SET k abcdefghij"], "GET k")
    assert texts == [b"abcdef", b"abcdefghij"]

"""HyperLogLogs: the cases below are run on the machine here, and on a real redis-server by test_against_redis.py."""

from collections.abc import Iterable

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftkv.commands.replies import OK, Error
from raftkv.redis.math import hll
from tests.redis_machine.casework import Case, MachineClient, cases, run_on_machine
from tests.redis_machine.differences import PFADD_ELEMENTS_MAX
from tests.support.allocations import traced_memory

NOT_ONE = Error("WRONGTYPE Key is not a valid HyperLogLog string value.")
CORRUPT = Error("INVALIDOBJ Corrupted HLL object detected")
EMPTY = b"HYLL\x01" + bytes(10) + b"\x80\x7f\xff"

CASES = cases(
    {
        "few elements": [
            ("PFADD h a b c", 1),
            ("PFADD h a", 0),
            ("PFCOUNT h", 3),
            ("PFADD h d", 1),
            ("PFADD g x d", 1),
            ("PFCOUNT g h", 5),
            ("PFCOUNT nothing h", 4),
            ("PFCOUNT nothing", 0),
            ("PFMERGE m g h nothing", OK),
            ("PFCOUNT m", 5),
            ("STRLEN m", 32),
        ],
        "empty ones": [
            ("PFADD h", 1),
            ("PFADD h", 0),
            ("GET h", EMPTY),
            ("PFCOUNT h", 0),
            ("PFMERGE new", OK),
            ("GET new", EMPTY),
        ],
        "what is none": [
            ("SET s text", OK),
            ("PFADD s a", NOT_ONE),
            ("PFCOUNT s", NOT_ONE),
            ("PFMERGE d s", NOT_ONE),
            ('SET s "HYLL\\x01\\x00\\x00\\x00\\x00\\x00\\x00\\x00\\x00\\x00\\x00\\x80\\x00"', OK),
            ("PFADD s a", Error("INVALIDOBJ Corrupted HLL object detected")),
            ("PFCOUNT s", Error("INVALIDOBJ Corrupted HLL object detected")),
            ("PFMERGE d s", Error("INVALIDOBJ Corrupted HLL object detected")),
            ("SADD x a", 1),
            ("PFADD x a", Error("WRONGTYPE Operation against a key holding the wrong kind of value")),
            ("PFCOUNT x", Error("WRONGTYPE Operation against a key holding the wrong kind of value")),
        ],
    }
)


@pytest.mark.parametrize("case", CASES, ids=lambda case: case.name)
def test_case(case: Case) -> None:
    run_on_machine(case)


def test_counting_goes_on_when_sparse_becomes_dense() -> None:
    client = MachineClient()
    for start in range(0, 20_000, 500):
        client.call(b"PFADD", b"h", *(b"%d" % number for number in range(start, start + 500)))
    assert len(client.call(b"GET", b"h")) == 16 + 12288
    assert abs(client.call(b"PFCOUNT", b"h") - 20_000) < 400


@pytest.mark.slow
@given(st.dictionaries(st.integers(0, hll.REGISTERS - 1), st.integers(1, 51), max_size=60))
def test_dense_and_sparse_have_the_same_registers(registers: dict[int, int]) -> None:
    sparse, dense = hll.EMPTY, hll.dense(hll.EMPTY)
    for index, value in registers.items():
        sparse = hll.raised(sparse, index, value, 3000)
        dense = hll.raised(dense, index, value, 3000)
    flat = hll.registers_of(sparse)
    assert {index: value for index, value in enumerate(flat) if value} == registers
    assert flat == hll.registers_of(dense)
    assert hll.dense(sparse) == dense


registers = st.lists(
    st.tuples(st.integers(0, 200) | st.integers(0, hll.REGISTERS - 1), st.integers(1, 33)), max_size=80
)


@pytest.mark.long
@given(registers, registers, st.sampled_from([60, 3000]))
def test_a_merge_gives_the_same_bytes_as_raising_each_register(
    mine: list[tuple[int, int]], theirs: list[tuple[int, int]], sparse_bytes_max: int
) -> None:
    """The bytes of the sparse form depend on the order of changes. A merge continues at the last register, and does not
    search from the beginning each time."""

    def raised(data: bytes, pairs: Iterable[tuple[int, int]]) -> bytes:
        for index, value in pairs:
            data = hll.raised(data, index, value, sparse_bytes_max)
        return data

    one, other = raised(hll.EMPTY, mine), raised(hll.EMPTY, theirs)
    merged = hll.merged(hll.registers_of(one), hll.registers_of(other))
    assert list(merged) == list(map(max, hll.registers_of(one), hll.registers_of(other), strict=False))
    expected = raised(one, [(index, value) for index, value in enumerate(merged) if value])
    assert hll.with_merged(one, merged, sparse_bytes_max) == expected


@pytest.mark.slow
def test_a_malformed_value_with_too_many_registers_takes_no_memory() -> None:
    """Two bytes can stand for 16,384 registers. So a string of 2 MB once took 16 GB of memory, on every member and
    again at each restart."""
    client = MachineClient()
    client.call(b"SET", b"h", b"HYLL\x01" + bytes(10) + b"\x80" + b"\x7f\xff" * 60_000)
    client.call(b"SET", b"short", b"HYLL\x01" + bytes(10) + b"\x80" + b"\x7f\xff" * 16_000)
    with traced_memory() as traced:
        for name in (b"h", b"short"):
            for line in ([b"PFMERGE", b"d", name], [b"PFCOUNT", name], [b"PFCOUNT", name, name]):
                assert client.call(*line) == CORRUPT
        assert client.call(b"PFADD", b"h", b"a") == CORRUPT
        assert traced()[1] < 1_000_000


def test_only_a_long_pfadd_notices_bytes_behind_the_registers() -> None:
    client, elements = MachineClient(), [b"%d" % number for number in range(PFADD_ELEMENTS_MAX + 1)]
    client.call(b"SET", b"h", EMPTY + b"+OK")
    assert client.call(b"PFADD", b"h", *elements) == CORRUPT
    assert client.call(b"GET", b"h") == EMPTY + b"+OK"
    assert client.call(b"PFADD", b"h", *elements[1:]) == 1


def test_pfcount_is_cached_and_does_not_change_the_value() -> None:
    client = MachineClient()
    client.call(b"PFADD", b"h", b"a", b"b")
    hll.count.cache_clear()
    before = client.call(b"GET", b"h")
    assert [client.call(b"PFCOUNT", b"h") for _ in range(3)] == [2, 2, 2]
    assert hll.count.cache_info().misses == 1
    assert client.call(b"GET", b"h") == before


def test_adding_many_elements_to_a_long_sparse_value_is_quick(monkeypatch: pytest.MonkeyPatch) -> None:
    """Each change searches the sparse form from its beginning. Every member would need a minute for a value that was
    made long on purpose, so such a value becomes dense early."""
    monkeypatch.setattr("raftkv.redis.types.string.hyperloglog._SPARSE_WORK_MAX", 20_000)
    client, reference = MachineClient(), MachineClient()
    names = [b"%d" % number for number in range(1000)]
    client.call(b"PFADD", b"h", *names)
    assert len(client.call(b"GET", b"h")) == 16 + 12288
    for name in names:
        reference.call(b"PFADD", b"h", name)
    assert len(reference.call(b"GET", b"h")) < 3000
    assert reference.call(b"PFCOUNT", b"h") == client.call(b"PFCOUNT", b"h")


@pytest.mark.slow
@given(st.binary(max_size=40))
def test_random_bytes_do_no_harm(tail: bytes) -> None:
    client = MachineClient()
    client.call(b"SET", b"h", b"HYLL\x01" + bytes(11) + tail)
    for line in ([b"PFADD", b"h", b"a"], [b"PFCOUNT", b"h"], [b"PFCOUNT", b"h", b"h"], [b"PFMERGE", b"d", b"h"]):
        client.call(*line)

"""The meter with a clock that the test moves."""

from itertools import product
from typing import Any

import pytest

from raftkv.commands.replies import OK, Error
from raftkv.machine.envelope import Envelope
from raftkv.machine.meter import ERROR_KINDS_MAX, LONG_MAX, LONG_NS_MIN, OTHER_ERRORS, Durations, Meter


class Bench:
    def __init__(self) -> None:
        self.now_ns = 0
        self.meter = Meter(lambda: self.now_ns)
        self.slow: list[tuple[list[bytes], int]] = []
        self.meter.on_slow = lambda argv, duration_ns: self.slow.append((argv, duration_ns))

    def run(self, duration_ns: int, *lines: str) -> None:
        mark = self.meter.begin()
        self.now_ns += duration_ns
        self.meter.end(mark, [line.encode().split() for line in lines])

    def run_long(self, duration_ns: int, argv: list[bytes]) -> None:
        began_ns = self.meter.begin_long()
        self.now_ns += duration_ns
        self.meter.end_long(began_ns, argv)

    def figures(self) -> dict[str, tuple[int, int]]:
        return {name: (each.durations.count, each.durations.total_ns) for name, each in self.meter.commands.items()}


@pytest.fixture
def bench() -> Bench:
    return Bench()


def test_commands_that_are_executed_together_share_the_time(bench: Bench) -> None:
    bench.run(300, "GET a", "GET b", "get c")
    bench.run(100, "SET a 1", "GET a")
    assert bench.figures() == {"get": (4, 350), "set": (1, 50)}


def test_the_durations_since_a_copy_leave_out_earlier_ones() -> None:
    durations = Durations()
    durations.add(5)
    earlier = durations.copy()
    assert durations.since(earlier).percentile_ns(99) == 0
    durations.add(9)
    assert durations.since(earlier).percentile_ns(0) == 9


def test_a_long_command_does_not_make_the_others_look_slow(bench: Bench) -> None:
    keys = [b"KEYS", b"*"]
    mark = bench.meter.begin()
    bench.now_ns += 20
    bench.run_long(LONG_NS_MIN, keys)
    bench.meter.end(mark, [[b"GET", b"a"], keys, [b"GET", b"b"]])
    assert bench.figures() == {"keys": (1, LONG_NS_MIN), "get": (2, 20)}


def test_a_command_that_could_have_been_long_shares_the_time(bench: Bench) -> None:
    keys = [b"KEYS", b"*"]
    mark = bench.meter.begin()
    bench.run_long(30, keys)
    bench.meter.end(mark, [[b"GET", b"a"], keys, [b"GET", b"b"]])
    assert bench.figures() == {"keys": (1, 10), "get": (2, 20)}
    bench.meter.slow_ns_min = 30
    mark = bench.meter.begin()
    bench.run_long(30, keys)
    bench.meter.end(mark, [keys])
    assert bench.slow == [(keys, 30)]


def test_transactions_are_counted_inside_of_other_commands(bench: Bench) -> None:
    outer = bench.meter.begin()
    inner = bench.meter.begin()
    bench.run_long(LONG_NS_MIN, [b"KEYS", b"*"])
    bench.now_ns += 10
    bench.meter.end_transaction(inner, [[b"SET", b"a", b"1"]], [OK])
    bench.meter.end(outer, [[b"EXEC", b"..."]])
    assert bench.figures() == {"keys": (1, LONG_NS_MIN), "set": (1, 10), "exec": (1, LONG_NS_MIN + 10)}


def test_the_commands_of_several_transactions_share_the_time(bench: Bench) -> None:
    bench.meter.slow_ns_min = 100
    outer = bench.meter.begin()
    for duration_ns, reply in ((10, OK), (50, Error("ERR x")), (90, OK)):
        inner = bench.meter.begin()
        bench.now_ns += duration_ns
        bench.meter.end_transaction(inner, [[b"SET", b"a", b"1"], [b"GET", b"a"]], [reply, b"1"])
    bench.meter.end(outer, [[b"EXEC", b"..."]] * 5)
    assert bench.slow == []
    assert bench.figures() == {"set": (3, 75), "get": (3, 75), "exec": (5, 150)}
    assert (bench.meter.commands["set"].failed, bench.meter.errors) == (1, {"ERR": 1})


def test_a_slow_transaction_is_told(bench: Bench) -> None:
    bench.meter.slow_ns_min = 100
    outer, inner = bench.meter.begin(), bench.meter.begin()
    bench.now_ns += 100
    bench.meter.end_transaction(inner, [[b"SPOP", b"a", b"1000000"]], [[]])
    assert bench.slow == [([b"SPOP", b"a", b"1000000"], 100)]
    bench.meter.end(outer, [])
    assert bench.figures() == {"spop": (1, 100)}


def test_slow_commands_are_told(bench: Bench) -> None:
    bench.meter.slow_ns_min = 1000
    bench.run(999, "GET a")
    bench.run(1998, "GET a", "GET b")
    assert bench.slow == []
    bench.run(1000, "GET a")
    long_one = "MSET " + "a 1 " * 100
    bench.run(1500, "GET a", long_one)
    assert bench.slow == [([b"GET", b"a"], 1000), (long_one.encode().split(), 1500)]


def test_names_that_unauthenticated_clients_make_up_take_no_memory(bench: Bench) -> None:
    for number in range(2**5):
        spelled = "".join(letter.upper() if number >> place & 1 else letter for place, letter in enumerate("hello"))
        bench.run(1, f"{spelled} 3")
    assert bench.figures() == {"hello": (32, 32)}
    assert len(bench.meter.known) == 2
    for number in range(1000):
        bench.meter.reject([b"made-up-%d" % number], Error("ERR unknown command"))
        bench.meter.count_error(Error(f"KIND{number} x"))
    assert bench.figures().keys() == {"hello"}
    assert len(bench.meter.errors) == ERROR_KINDS_MAX + 1
    assert bench.meter.errors["ERR"] == 1000
    assert bench.meter.errors[OTHER_ERRORS] == 1000 - ERROR_KINDS_MAX + 1


def test_spellings_that_unauthenticated_clients_make_up_take_no_time(bench: Bench) -> None:
    """A log entry may have ten thousand commands. Each may have a spelling of its own."""
    looks = 0

    class Words(list[bytes]):
        def __getitem__(self, place: Any) -> Any:
            nonlocal looks
            looks += 1
            return super().__getitem__(place)

    names = ["".join(letters) for letters in product(*zip("dirtyget", "DIRTYGET", strict=True))]
    bench.meter.end(bench.meter.begin(), [Words([name.encode(), b"a"]) for name in names])
    assert bench.figures() == {"dirtyget": (256, 0)}
    assert looks < 10 * len(names)


def test_error_codes_that_unauthenticated_clients_make_up(bench: Bench) -> None:
    """INFO and /metrics show them. As in Redis, a long one counts as ERR."""
    for text in ("X" * 1000 + " x", "A\r\nrole:x y", "\udcff x", "a:b x", "alone"):
        bench.meter.count_error(Error(text))
    assert bench.meter.errors == {"ERR": 2, OTHER_ERRORS: 2, "a_b": 1}


def test_an_exception_leaves_no_growing_list(bench: Bench) -> None:
    bench.meter.begin()  # the machine raises an exception, and nobody calls `end`
    for _ in range(2 * LONG_MAX):
        bench.run_long(LONG_NS_MIN, [b"KEYS", b"*"])
    assert bench.meter._long is not None
    assert len(bench.meter._long) == LONG_MAX


def test_commands_on_behalf_of_a_client_have_their_own_name(bench: Bench) -> None:
    mark = bench.meter.begin()
    bench.meter.end(mark, [Envelope([b"SET", b"a", b"1"], origin=7).encode()])
    assert bench.figures() == {"set": (1, 0)}


def test_percentiles_are_exact_to_an_eighth() -> None:
    durations = Durations()
    for duration_ns in range(1, 100_001):
        durations.add(duration_ns)
    for percent in (1, 50, 99, 99.9, 100):
        exact_ns = 1000 * percent
        assert exact_ns <= durations.percentile_ns(percent) <= exact_ns * 9 / 8
    assert Durations().percentile_ns(50) == 0
    assert list(durations.up_to([15, 1023, 1 << 40])) == [15, 1023, 100_000]

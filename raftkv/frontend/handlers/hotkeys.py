"""HOTKEYS: the keys that cost this member most time or bytes. `parts/usage.py` counts them."""

from collections import deque
from itertools import groupby
from typing import Final

from raftkv.commands.keys import SLOTS
from raftkv.commands.numbers import parse_integer
from raftkv.commands.refusals import SYNTAX, Refused
from raftkv.commands.replies import OK, Error, Reply
from raftkv.frontend.cluster_view import is_cluster
from raftkv.frontend.frontend import ClientState
from raftkv.frontend.handlers.cluster_keys import slot_in
from raftkv.frontend.parts.usage import Costs, HotKeys
from raftkv.frontend.specs import LocalSpecs

command: Final = LocalSpecs("server")


_NUMBERS: Final = {
    b"METRICS": (1, 2, "METRICS count must be > 0 and <= 2"),
    b"COUNT": (1, 64, "COUNT must be between 1 and 64"),
    b"DURATION": (0, 1_000_000, "DURATION must be between 0 and 1000000"),
    b"SAMPLE": (1, 2**31 - 1, "SAMPLE ratio must be positive"),
    b"SLOTS": (1, SLOTS, f"SLOTS count must be between 1 and {SLOTS}"),
}
"""Option of START -> the lowest and the highest number after it, and the error for a wrong one."""


def _refused(reason: str) -> Refused:
    return Refused(Error(f"ERR {reason}"))


@command("hotkeys|start", -2, "admin noscript")
def start(client: ClientState, argv: list[bytes]) -> Reply:
    usage = client.frontend.usage
    if usage.running is not None:
        raise _refused("hotkey tracking session already in progress")
    if len(argv) < 4 or argv[2].upper() != b"METRICS":
        raise _refused("METRICS parameter is required")
    run = HotKeys([], count=10, duration_ms=0, ratio=1, slots=frozenset(), began=usage.moment())
    left = deque(argv[2:])
    while left:
        option = left.popleft().upper()
        if option not in _NUMBERS or not left or (option == b"METRICS" and run.metrics):
            return SYNTAX
        if option == b"SLOTS":
            _check_may_choose_slots(client, run)
        number, (lowest, highest, reason) = parse_integer(left.popleft()), _NUMBERS[option]
        if number is None or not lowest <= number <= highest:
            raise _refused(reason)
        if option == b"METRICS":
            run.metrics = _take_metrics(left, number)
        elif option == b"SLOTS":
            run.slots = _take_slots(left, number)
        elif option == b"COUNT":
            run.count = number
        elif option == b"DURATION":
            run.duration_ms = number * 1000
        else:
            run.ratio = number
    usage.start(run)
    return OK


def _take_metrics(left: deque[bytes], count: int) -> list[bytes]:
    if len(left) < count:
        raise _refused("METRICS count does not match number of metric types provided")
    metrics = [arg for _ in range(count) if (arg := left.popleft().upper()) in (b"CPU", b"NET")]
    if not metrics:
        raise _refused("METRICS no valid metrics passed. Supported: CPU|NET")
    if len(set(metrics)) < len(metrics):
        raise _refused(f"METRICS {metrics[0].decode()} defined more than once!")
    return metrics


def _check_may_choose_slots(client: ClientState, run: HotKeys) -> None:
    if not is_cluster(client.frontend):
        raise _refused("SLOTS parameter cannot be used in non-cluster mode")
    if run.slots:
        raise _refused("SLOTS parameter already specified")


def _take_slots(left: deque[bytes], count: int) -> frozenset[int]:
    if len(left) < count:
        raise _refused("not enough slot numbers provided")
    slots: set[int] = set()
    for _ in range(count):
        slot = slot_in(left.popleft())
        if slot in slots:
            raise _refused("duplicate slot number")
        slots.add(slot)
    return frozenset(slots)


@command("hotkeys|stop", 2, "admin noscript")
def stop(client: ClientState, argv: list[bytes]) -> Reply:  # noqa: ARG001
    usage = client.frontend.usage
    if usage.running is None:
        return None
    usage.stop(usage.running)
    return OK


@command("hotkeys|reset", 2, "admin noscript")
def reset(client: ClientState, argv: list[bytes]) -> Reply:  # noqa: ARG001
    if client.frontend.usage.running is not None:
        raise _refused("hotkey tracking session in progress, stop tracking first")
    client.frontend.usage.hot_keys = None
    return OK


@command("hotkeys|get", 2, "admin noscript")
def get(client: ClientState, argv: list[bytes]) -> Reply:  # noqa: ARG001
    frontend = client.frontend
    run = frontend.usage.hot_keys
    if run is None:
        return None

    def top(costs: Costs, unit: int) -> Reply:
        seen = [(key, amount) for key, amount in costs.by_key.most_common() if client.account.may_see(key)]
        return [item for key, amount in seen[: run.count] for item in (key, amount // unit)]

    time_ns, net_bytes = run.time_ns, run.net_bytes
    took_ms, user_ms, system_ms = (b - a for a, b in zip(run.began, run.ended or frontend.usage.moment(), strict=True))
    has_cpu, has_net, has_slots = b"CPU" in run.metrics, b"NET" in run.metrics, bool(run.slots)
    is_sampled = has_slots and run.ratio > 1
    fields: list[tuple[bytes, Reply, bool]] = [
        (b"tracking-active", int(run.ended is None), True),
        (b"sample-ratio", run.ratio, True),
        (b"selected-slots", _ranges(run.slots), True),
        (b"sampled-commands-selected-slots-us", time_ns.sampled // 1000, is_sampled),
        (b"all-commands-selected-slots-us", time_ns.selected // 1000, has_slots),
        (b"all-commands-all-slots-us", time_ns.everywhere // 1000, True),
        (b"net-bytes-sampled-commands-selected-slots", net_bytes.sampled, is_sampled),
        (b"net-bytes-all-commands-selected-slots", net_bytes.selected, has_slots),
        (b"net-bytes-all-commands-all-slots", net_bytes.everywhere, True),
        (b"collection-start-time-unix-ms", frontend.date_us() // 1000 - (frontend.now_ms() - run.began[0]), True),
        (b"collection-duration-ms", took_ms, True),
        (b"total-cpu-time-user-ms", user_ms, has_cpu),
        (b"total-cpu-time-sys-ms", system_ms, has_cpu),
        (b"total-net-bytes", net_bytes.sampled, has_net),
        (b"by-cpu-time-us", top(time_ns, 1000), has_cpu),
        (b"by-net-bytes", top(net_bytes, 1), has_net),
    ]
    return [{name: value for name, value, is_shown in fields if is_shown}]


def _ranges(slots: frozenset[int]) -> Reply:
    """Return [first, last] for each range of slots, and [slot] for a single one."""
    ranges = ([slot for _, slot in each] for _, each in groupby(enumerate(sorted(slots)), lambda at: at[1] - at[0]))
    return [[each[0], each[-1]] if len(each) > 1 else [each[0]] for each in ranges] or [[0, SLOTS - 1]]


command.container("hotkeys")

"""Log lines about others: each fault once, few in a minute, and a count of the rest."""

import pytest

from raftkv.runtime.peers import complaints
from raftkv.runtime.peers.complaints import LINES_MAX, REMEMBERED_MAX, WINDOW_MS, Complaints


class Log:
    def __init__(self) -> None:
        self.lines: list[dict[str, object]] = []

    def warning(self, event: str, **fields: object) -> None:
        self.lines.append({"event": event, **fields})


class Clock:
    now = 0

    def now_ms(self) -> int:
        return self.now


@pytest.fixture
def clock(monkeypatch: pytest.MonkeyPatch) -> Clock:
    clock = Clock()
    monkeypatch.setattr(complaints, "clock", clock)
    return clock


def test_once_until_it_is_well_again(clock: Clock) -> None:
    log = Log()
    told = Complaints(log)
    for _ in range(3):
        told.say(2, "peer_unreachable", "refused")
    told.say(3, "peer_unreachable", "refused")
    assert len(log.lines) == 2
    told.forget(2)
    told.say(2, "peer_unreachable", "refused")
    told.say(3, "peer_unreachable", "refused")
    clock.now += WINDOW_MS
    told.on_time()
    assert len(log.lines) == 3


def test_few_lines_in_a_minute_and_a_count_of_the_rest(clock: Clock) -> None:
    log = Log()
    told = Complaints(log, counts_repeats=True)
    for number in range(5000):
        told.say("stranger", "peer_handshake_failed", f"reason {number % 2500}")
    assert len(log.lines) == LINES_MAX
    told.on_time()
    assert len(log.lines) == LINES_MAX
    clock.now += WINDOW_MS
    told.on_time()
    told.on_time()
    assert log.lines[LINES_MAX:] == [{"event": "peers_refused_more", "count": 5000 - LINES_MAX}]


def test_memory_is_bounded(clock: Clock) -> None:
    told = Complaints(Log())
    for number in range(3 * REMEMBERED_MAX):
        told.say(number, "peer_refused", "x")
        clock.now += WINDOW_MS
        told.on_time()
    assert len(told._said) == REMEMBERED_MAX

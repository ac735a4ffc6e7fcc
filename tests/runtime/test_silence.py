"""When a link counts as abandoned, so that a new process of its member may connect."""

from types import SimpleNamespace

import pytest

from raftkv.runtime.peers.liveness_thread import HeardLiveness
from raftkv.runtime.peers.silence import ABANDONED_S, Silences


class Watched:
    """Stands for the link to member 2, in simulated time."""

    def __init__(self):
        self.peer_id, self.heard_ms, self.now_ms = 2, 0, 0
        self.is_abandoned = False
        self.liveness = SimpleNamespace(heard=())
        self.silences = Silences([self], self.liveness)
        self.tick(0)

    def tick(self, after_s):
        self.now_ms += 1000 * after_s
        self.silences.on_tick(self.now_ms)

    def pass_seconds(self, seconds, *, beating=None):
        for _ in range(seconds):
            if beating:
                self.liveness.heard = (HeardLiveness(beating, 1, 1, False, self.now_ms),)
            self.tick(1)


@pytest.fixture
def link():
    return Watched()


def test_a_link_is_abandoned_from_30_s_of_silence_until_something_arrives(link):
    link.pass_seconds(29, beating=3)
    assert not link.is_abandoned
    link.pass_seconds(1, beating=3)
    assert link.is_abandoned
    link.heard_ms = link.now_ms
    link.tick(1)
    assert not link.is_abandoned


def test_liveness_heartbeats_keep_the_link_of_a_busy_member(link):
    link.pass_seconds(3 * ABANDONED_S, beating=2)
    assert not link.is_abandoned


def test_a_pause_of_this_member_is_no_silence_of_the_other(link):
    link.tick(10 * ABANDONED_S)
    assert not link.is_abandoned
    link.pass_seconds(ABANDONED_S)
    assert link.is_abandoned

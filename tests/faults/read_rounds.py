"""Counts the read rounds that overlap, from the frames that the proxies of `Partitions` pass on."""

from collections import defaultdict
from collections.abc import Callable

from raftkv.raft.messages import Heartbeat, HeartbeatReply

ALL, PIPELINED = "read rounds", "read rounds beside an earlier one"


class ReadRounds:
    """A round is pipelined if it reaches a follower before any answer to the previous round has reached the leader.
    So the count is too low, by the rounds that begin less than half a round trip before that answer."""

    def __init__(self, count: Callable[[str], None]) -> None:
        self._count = count
        self._begun = defaultdict[tuple[int, int], int](int)
        self._answered = defaultdict[tuple[int, int], int](int)
        """(leader, term) -> the newest round."""

    def observe(self, sender: int, receiver: int, frame: object) -> None:
        if isinstance(frame, HeartbeatReply):
            self._answered[receiver, frame.term] = max(self._answered[receiver, frame.term], frame.round)
        elif isinstance(frame, Heartbeat) and frame.round > self._begun[sender, frame.term]:
            self._begun[sender, frame.term] = frame.round
            self._count(ALL)
            if self._answered[sender, frame.term] < frame.round - 1:
                self._count(PIPELINED)

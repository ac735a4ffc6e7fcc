"""Sends a large result of a query over several reads, so that it needs neither a long pause nor a large message."""

from collections import deque
from typing import Final

from xxhash import xxh3_64_intdigest

from raftkv.machine.query_memory import QueryMemory

ANSWER_BYTES: Final = 1 << 20


class ResultTransfer:
    """The parts of a result that remain to be sent.

    sent, digest: the number and the digest of the parts that were taken.
    """

    def __init__(self, parts: list[bytes], memory: QueryMemory) -> None:
        self.parts = deque(parts)
        self.sent = self.digest = 0
        self._charge = memory.charge(sum(map(len, parts)))

    def take(self) -> list[bytes]:
        """Return the parts for the next answer."""
        taken: list[bytes] = []
        size_bytes = 0
        while self.parts and (not taken or size_bytes + len(self.parts[0]) <= ANSWER_BYTES):
            part = self.parts.popleft()
            taken.append(part)
            size_bytes += len(part)
            self.digest = xxh3_64_intdigest(part, self.digest)
        self.sent += len(taken)
        self._charge.release(size_bytes)
        return taken

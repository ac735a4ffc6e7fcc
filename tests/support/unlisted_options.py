"""Machines without `replicated_options`, which have to behave as in release 0.11.0."""

import logging

import raftkv
from tests.support import pricing

log = logging.getLogger(__name__)


class Total(raftkv.Machine):
    total: int = 0

    @raftkv.dirty
    def own_total(self) -> int:
        return self.total


class Taxed(Total):
    """Its write uses `tax` through another module."""

    def __init__(self, tax: int = 10) -> None:
        self._tax = tax
        pricing.configure(tax)

    @raftkv.write
    def add(self) -> None:
        self.total += pricing.gross(100)

    @raftkv.read
    def tax(self) -> int:
        return self._tax


class Logged(Total):
    """Only its effect uses `worker`."""

    def __init__(self, worker: int = 0, minutes: int = 5) -> None:
        self._worker = worker
        self._ms = minutes * 60_000
        log.info("%d, %d", worker, self._ms)

    @raftkv.write
    def add(self) -> None:
        self.total += self._ms
        self.report(self.total)

    @raftkv.effect
    def report(self, total: int) -> None:
        print(f"worker {self._worker} has {total}", flush=True)

"""Classes that use clocks, random numbers or data outside of fields, and correct ones that resemble them."""

import functools
import logging
import sys
import time
from pathlib import Path

import raftkv

sys.path.append(str(Path(__file__).parent / "site-packages"))

import started_late

log = logging.getLogger("shop")


class Notes(raftkv.Machine):
    """The subclasses store their results here."""

    notes: raftkv.Map[str, str]

    @raftkv.read
    def note(self, name: str) -> str | None:
        return self.notes.get(name)


class Logs(Notes):
    @raftkv.write
    def logs(self, name: str) -> None:
        log.warning("storing %s", name)
        self.notes[name] = "logged"


class Times(Notes):
    @raftkv.write
    def times(self, name: str) -> None:
        began_s = time.perf_counter()
        self.notes[name] = "timed"
        log.info("that took %f s", time.perf_counter() - began_s)


class ImportsLate(Notes):
    @raftkv.write
    def imports_late(self, name: str) -> None:
        import colorsys

        self.notes[name] = str(colorsys.rgb_to_hsv(len(name), 1, 1))


@functools.cache
def doubled(text):
    return text * 2


class Caches(Notes):
    @raftkv.write
    def caches(self, name: str) -> None:
        self.notes[name] = doubled(name) + self._suffixes[0]

    @functools.cached_property
    def _suffixes(self):
        return ["!"]


class UsesLibrary(Notes):
    @raftkv.write
    def uses_library(self, name: str) -> None:
        self.notes[name] = str(started_late.length_of(name))


SQUARES = {number: number * number for number in range(100_000)}


class LooksUp(Notes):
    @raftkv.write
    def looks_up(self, name: str) -> None:
        self.notes[name] = str(SQUARES[len(name)])


class KeepsInEffects(Notes):
    def __init__(self):
        super().__init__()
        self._sent = {}

    @raftkv.write
    def keeps_in_effects(self, name: str) -> None:
        self.notes[name] = "sent"
        self.send(name)

    @raftkv.effect
    def send(self, name: str) -> None:
        self._sent[name] = time.time()

"""A machine with a timer and with results of effects, and the edits that a user may make."""

from typing import Annotated

import msgspec

import raftkv


class Reminders(raftkv.Machine):
    """The names "raises" and "refuses" make a timer or a result fail before version 2."""

    name = "reminders"
    due: raftkv.Map[str, int]
    log: raftkv.Map[int, str]

    @raftkv.write
    def remind(self, name: str, after_ms: int) -> None:
        self.due[name] = self.time_ms + after_ms

    @raftkv.write
    def remind_many(self, count: int, after_ms: int) -> None:
        for number in range(count):
            self.remind(f"{number:05}", after_ms)

    @raftkv.write
    def cancel(self, name: str) -> None:
        del self.due[name]

    @raftkv.write
    def request(self, name: str) -> None:
        self.fetch(name=name)

    @raftkv.timer("due")
    def ring(self, name: str) -> None:
        self.note(name)

    @raftkv.effect(durable=True, before_reply=True)
    async def fetch(self, name: str) -> raftkv.Then:
        return raftkv.then(self.note, name)

    @raftkv.write(memory="uses")
    def note(self, name: Annotated[str, msgspec.Meta(min_length=1)]) -> None:
        self.log[len(self.log)] = name
        if name == "raises" and self.context.version < 2:
            raise ZeroDivisionError
        if name == "refuses" and self.context.version < 2:
            raise raftkv.Refused("not today")

    @raftkv.write(wait_until=lambda self: bool(self.log))
    def first(self, *, timeout_ms: int = 0) -> str | None:
        return self.log[0]

    @raftkv.read
    def notes(self) -> list[str]:
        return list(self.log.values())

    def is_command(self, argv):
        return argv[-1] != b"forbidden"


class Fixed(Reminders):
    name = "reminders"
    version = 2

    @raftkv.write(version=2)
    def newer(self) -> None:
        pass


class RenamedMethod(Reminders):
    name = "reminders"
    ring = None

    @raftkv.timer("due")
    def chime(self, name: str) -> None:
        self.note(name)


@raftkv.renamed("due", to="deadlines")
class RenamedMap(raftkv.Machine):
    name = "reminders"
    deadlines: raftkv.Map[str, int]
    log: raftkv.Map[int, str]
    note, notes, request, fetch = Reminders.note, Reminders.notes, Reminders.request, Reminders.fetch

    @raftkv.write
    def remind(self, name: str, after_ms: int) -> None:
        self.deadlines[name] = self.time_ms + after_ms

    @raftkv.timer("deadlines")
    def ring(self, name: str) -> None:
        self.note(name)


class WithoutTimer(Reminders):
    name = "reminders"
    ring = None


class EditedTimer(Reminders):
    name = "reminders"

    def ring(self, name: str) -> None:
        self.note(name.upper())


class Migrated(Reminders):
    name = "reminders"
    version = 2
    again: raftkv.Map[str, int]

    @raftkv.migrate(version=2)
    def move_timers(self) -> None:
        self.again.update(dict.fromkeys(self.due, 0))
        self.due.clear()

    @raftkv.timer("again")
    def ring_again(self, name: str) -> None:
        self.note(f"{name} in version {self.context.version}")

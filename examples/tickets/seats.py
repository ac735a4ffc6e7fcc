"""The replicated state of a ticket shop. A customer holds a seat for ten minutes, and can buy it in that time."""

import logging
from typing import Literal

from pydantic import BaseModel

import raftkv

HOLD_MS = 10 * 60 * 1000

Status = Literal["free", "held", "sold"]


class Profile(BaseModel):
    """A customer's profile. This one class is the HTTP body, the command's argument, the row and the reply."""

    email: str | None = None
    language: Literal["en", "de", "fr"] = "en"
    interests: list[str] = []


class Seats(raftkv.Machine):
    profiles: raftkv.Map[str, Profile]
    owners: raftkv.Map[str, str]
    holds: raftkv.Map[str, tuple[str, int]]
    """Seat -> (customer, deadline)."""

    deadlines: raftkv.Map[tuple[int, str], bool]
    """(deadline, seat) of each hold. A Map is sorted, so the first one expires next."""

    @raftkv.write(name="seat.hold")
    def hold(self, seat: str, customer: str) -> None:
        """Hold a free seat."""
        if (status := self.status(seat)) != "free":
            raise raftkv.Refused(f"CONFLICT seat {seat} is {status}")
        deadline_ms = self.time_ms + HOLD_MS
        self.holds[seat] = customer, deadline_ms
        self.deadlines[deadline_ms, seat] = True

    @raftkv.write(name="seat.buy")
    def buy(self, seat: str, customer: str) -> int:
        """Buy a held seat, and return the ticket's number."""
        if seat not in self.holds or self.holds[seat][0] != customer:
            raise raftkv.Refused(f"CONFLICT {customer} does not hold seat {seat}")
        self._release(seat)
        self.owners[seat] = customer
        self.send_ticket(customer, seat)
        return len(self.owners)

    @raftkv.read(name="seat.status")
    def status(self, seat: str) -> Status:
        """Return whether a seat is free, held or sold."""
        if seat in self.owners:
            return "sold"
        return "held" if seat in self.holds else "free"

    @raftkv.write(name="profile.update")
    def update_profile(self, customer: str, changes: Profile) -> Profile:
        """Change the given fields of a profile, and keep the others."""
        profile = self.profiles.get(customer, Profile())
        self.profiles[customer] = profile.model_copy(update=changes.model_dump(exclude_unset=True))
        return self.profiles[customer]

    @raftkv.effect(durable=True)
    def send_ticket(self, customer: str, seat: str) -> None:
        logging.getLogger("tickets").info("%s gets a ticket for seat %s", customer, seat)

    def deadline_ms(self) -> int | None:
        return next((deadline_ms for deadline_ms, _ in self.deadlines), None)

    def on_time(self) -> None:
        for _, seat in list(self.deadlines.between(stop=(self.time_ms + 1, ""))):
            self._release(seat)

    def _release(self, seat: str) -> None:
        _, deadline_ms = self.holds.pop(seat)
        del self.deadlines[deadline_ms, seat]

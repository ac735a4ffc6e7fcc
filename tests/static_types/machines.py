"""What a type checker sees of a user's machine."""

from typing import assert_type

import raftkv


class Raffle(raftkv.Machine):
    tickets: raftkv.Map[str, int]

    @raftkv.write
    def draw(self, owner: str) -> int:
        assert_type(self.tickets.get(owner), int | None)
        assert_type(self.tickets.get(owner, 0), int)
        self.tickets[owner] = "one"  # type: ignore[assignment]
        self.context.rnadom  # type: ignore[attr-defined]  # noqa: B018
        self.announce(owner)
        return self.context.random.randrange(100)

    @raftkv.read(name="raffle.age")
    def age(self, *, since_ms: int) -> int:
        return self.context.now_ms - since_ms

    @raftkv.dirty
    def owners(self) -> list[str]:
        return list(self.tickets)

    @raftkv.effect(durable=True)
    async def announce(self, owner: str, *, effect_id: str) -> None: ...


def decorators_keep_signatures(raffle: Raffle) -> None:
    assert_type(raffle.age(since_ms=1), int)
    assert_type(raffle.owners(), list[str])
    raffle.draw(1)  # type: ignore[arg-type]
    raftkv.write(memory="free")  # type: ignore[call-overload]


def names_are_checked() -> None:
    raftkv.opne_server()  # type: ignore[attr-defined]
    assert_type(raftkv.Refused("no"), raftkv.Refused)
    assert_type(raftkv.errors.CommandError("ERR").code, str)

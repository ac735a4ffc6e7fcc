"""What a machine may offer so that clients can wait, as with BLPOP (`StateMachine.waiting_part`).

The spec of such a command has `wait_ms`. The machine serves the clients that an entry names (`Context.waiters`,
`Context.serve`). `tests/frontend/test_events.py` has a small example.
"""

from __future__ import annotations

import msgspec

from raftkv.commands.replies import Reply


class Waiter(msgspec.Struct, array_like=True, frozen=True, gc=False, omit_defaults=True):
    """A client whose command waits until it can be executed, such as BLPOP on an empty list.

    ticket: names the client in the whole cluster (`Context.serve`).
    database: the number of the database that the client has selected.
    command: the command that waits.
    session, seq: the exactly-once session that has sent the command with RAFT.ONCE, and its number there. The state
        machine need not care about them. 0: there is none.
    member: the member with the client, if it is in another group. Otherwise 0.
    """

    ticket: int
    database: int
    command: list[bytes]
    session: int = 0
    seq: int = 0
    member: int = 0


class Waiting:
    """Answers the questions of raftkv about waiting commands. None of these methods may change the state."""

    def awaited_keys(self, command: list[bytes]) -> list[bytes]:
        """Return the keys that a waiting command waits for (`Waiter.command`). A change of any of them may end the
        waiting."""
        return []

    def awaited_kind(self, command: list[bytes]) -> bytes:
        """Name what a waiting command wants from its keys, such as elements of a list.

        Commands with the same answer and a common key compete: the client that has waited longest is served first. If
        this key does not have what one of them wants, it does not have it for the others either.
        """
        return b""

    def can_serve(self, waiter: Waiter) -> bool:
        """Whether the command of this waiting client could be executed in the present state."""
        return False

    def due_ms(self, waiter: Waiter) -> int | None:
        """Return the running time from which an entry would serve this client, though nothing else changes. None: time
        alone does not serve it."""
        return None

    def can_answer(self, command: list[bytes], database: int, *, leads: bool = True) -> bool:
        """Whether a client that has just sent this command need not wait, as far as the present state tells. The answer
        may also be an error, for example because a key has the wrong type. A client that waits already is not told of
        such a key, and goes on waiting. `leads` is always true: version 0.2.0 had another value for it.
        """
        return False

    def give_back(self, command: list[bytes], reply: Reply) -> list[bytes] | None:
        """Return the command that puts back what a waiting client was given, because the client was gone before the
        reply came. None: nothing is lost."""
        return None

    def later_reads(self, command: list[bytes], database: int) -> dict[bytes, list[bytes]]:
        """Return how to go on with a waiting read that has found nothing in the present state: key -> the command to
        read with when this key has changed. Only for commands of kind READ that have `Command.wait_ms`."""
        return {}

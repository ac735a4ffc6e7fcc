"""Simulated clients whose pipelines use several databases and slots, and so several groups.

Each command is the DEL of a key that nobody else names. It changes nothing, and the logs show where and when it was
executed:

  exactly once       A command that was answered is in one log, once. A refused one is in none. It does not count where
                     an entry has deferred it.
  pipeline order     A command is executed only after the one before it.
  newest rights      A leader takes no command whose rights were checked by older users than its own.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from raftkv.commands.command import Kind
from raftkv.commands.replies import Reply
from raftkv.machine.envelope import commands_in
from raftkv.machine.interface import DEFERRED, Context
from raftkv.raft.messages import Entry
from raftkv.replica.state import commands_of
from raftkv.sharding.transactions.entries import DecideRound, PrepareRound
from raftkv.sharding.transactions.unbatched.entries import Decide, Prepare
from raftkv.storage.interface import Write
from raftkv.testing.failure import RuleBroken
from tests.simulator.clients import Clients, SpecialClients
from tests.simulator.history import Operation, Outcome
from tests.simulator.invariants.across_groups import AcrossGroups, EntryName, changes_in
from tests.simulator.member import Observer, SimulatedMember


class PipelineClients(SpecialClients, Observer):
    """All clients of this kind. There is one operation for each pipeline."""

    kind = "pipelines"

    def __init__(self, clients: Clients) -> None:
        super().__init__(clients)
        self._users_index: dict[bytes, int] = {}
        """Key of each command -> by which users its rights were last checked."""

        self._prepared: dict[int, list[tuple[int, bytes]]] = {}
        """Undecided round -> (transaction, key)."""

        self._moments: dict[EntryName, int] = {}
        """Entry -> how many entries of any group were written before."""

        self._deferred_from: dict[EntryName, int] = {}
        """Entry -> the position of its first deferred command, if it has one."""

    def start(self) -> None:
        for _ in range(self.scenario.pipeline_clients):
            self.think(self._send_any)

    def _send_any(self) -> None:
        if self.clients.working:
            databases = self.random.choice((self.scenario.databases, [self.any_database()]))
            self.send(self.any_member(), self.random.choices(databases, k=self.random.randint(1, 4)))

    def send(self, member: SimulatedMember, databases: list[int]) -> Operation:
        """Send one command for each of these databases."""
        commands = [[b"DEL", self.clients.token()] for _ in databases]
        self._users_index.update({key: 0 for _, key in commands})
        self.operations.append(self.clients.ask(member, Kind.WRITE, commands, self._on_answer, databases))
        return self.operations[-1]

    def _on_answer(self, _operation: Operation) -> None:
        if self.scenario.pipeline_clients:
            self.think(self._send_any)

    def _keys_in(self, entry: Entry, stop: int | None = None) -> list[bytes]:
        batch = commands_of(entry)
        return self._keys_of(batch.commands[:stop] if batch else [])

    def _keys_of(self, commands: list[list[bytes]]) -> list[bytes]:
        return [argv[-1] for argv in commands if argv[-1] in self._users_index]

    def _branches_in(self, entry: Entry) -> Iterator[tuple[int, int, bytes]]:
        """Yield (round, transaction, key) for the commands of pipelines that go as transactions across groups. An
        unbatched one counts as its own round."""
        for change in changes_in(entry):
            if isinstance(change, Prepare | Decide):
                yield from ((change.id, change.id, key) for key in self._keys_of(commands_in(change.branch.command)))
            elif isinstance(change, PrepareRound):
                for branch in change.work.branches():
                    yield from ((change.id, branch.id, key) for key in self._keys_of(branch.commands))

    def _admitted_by(self, entry: Entry) -> Iterator[bytes]:
        """Yield the keys whose permissions must be current in this entry. For a round, that is its decision."""
        yield from self._keys_in(entry)
        for round_, transaction, key in self._branches_in(entry):
            if round_ == transaction:
                yield key
            else:
                self._prepared.setdefault(round_, []).append((transaction, key))
        for change in (each for each in changes_in(entry) if isinstance(each, DecideRound) and each.term == entry.term):
            yield from (key for each, key in self._prepared.pop(change.id, ()) if each not in change.left_out)

    def on_start(self, member: SimulatedMember) -> None:
        assert member.replica is not None
        apply = member.replica.state.apply

        def noting(entry: Entry, *given: Any, **named: Any) -> tuple[list[Reply], Context]:
            replies, context = apply(entry, *given, **named)
            if replies and replies[-1] is DEFERRED:
                self._deferred_from[member.group, entry.index, entry.term] = replies.index(DEFERRED)
            return replies, context

        member.replica.state.apply = noting  # type: ignore[method-assign]

    def on_allowed(self, commands: list[list[bytes]], users_index: int) -> None:
        self._users_index.update({argv[-1]: users_index for argv in commands if argv[-1] in self._users_index})

    def on_write(self, member: SimulatedMember, write: Write) -> None:
        assert member.replica is not None
        for entry in write.entries:
            if (name := (member.group, entry.index, entry.term)) not in self._moments:
                self._moments[name] = len(self._moments)
                for key in self._admitted_by(entry):
                    if self._users_index[key] < member.replica.users.index:
                        raise RuleBroken("newest rights", f"leader {member.id} takes {key!r} by older users")

    def check_logs(self, logs: Mapping[int, Sequence[Entry]], across: AcrossGroups) -> None:
        """`logs`: group -> its committed entries."""
        executed: dict[bytes, tuple[int, int]] = {}
        for group, entries in logs.items() if self.operations else ():
            for entry in entries:
                name = group, entry.index, entry.term
                found = [(key, name, at) for at, key in enumerate(self._keys_in(entry, self._deferred_from.get(name)))]
                found += [
                    (key, across.decided[round_], 0)
                    for round_, transaction, key in self._branches_in(entry)
                    if round_ in across.decided and transaction not in across.left_out[round_]
                ]
                for key, name, position in found:
                    if key in executed:
                        raise RuleBroken("exactly once", f"{key!r} was executed twice")
                    executed[key] = self._moments[name], position
        for operation in self.operations:
            moments = [executed.get(key) for _, key in operation.commands]
            done = [moment for moment in moments if moment is not None]
            if moments[: len(done)] != sorted(done):
                raise RuleBroken("pipeline order", f"operation {operation.number} was executed at {moments}")
            for moment, was_executed in zip(moments, _told(operation), strict=True):
                if was_executed is (moment is None):
                    raise RuleBroken("exactly once", f"operation {operation.number}: {operation.replies}, {moments}")


def _told(operation: Operation) -> list[bool | None]:
    """For each command: whether it was executed, as far as its client knows."""
    if operation.outcome is not Outcome.OK:
        return [False if operation.outcome is Outcome.NOT_DONE else None] * len(operation.commands)
    return [None if "UNKNOWN" in str(reply) else reply == 0 for reply in operation.replies]

"""Simulated clients whose commands have keys in several slots. Their database is spread, and its slots move.

They transfer amounts between accounts, with DECRBY and INCRBY in a transaction, or with WATCH and MSET. They also send
long pipelines and single commands, and read all accounts at once. `bookings.py` checks their history.

Three more keys, the flags, are only set and deleted together. linearizability.py gets them as one key.

  all or nothing     A read of all accounts finds the sum 0. A command with all flags finds all the same.

Some faults are aimed at the steps of transactions across groups: at the leader that writes one, or at the member that
has the client.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import Any, Final

from raftkv.commands.command import Kind
from raftkv.machine.internal_commands import WatchStamp, watch_command
from raftkv.sharding.transactions.entries import Commit, DecideRound, PrepareRound, Resolve, StoreEffects
from raftkv.sharding.transactions.unbatched.entries import Decide, Prepare
from raftkv.storage.interface import Write
from raftkv.testing.failure import RuleBroken
from tests.simulator.bookings import BankStep, check_bookings, journal_of
from tests.simulator.clients import Clients, Commands, SpecialClients, transaction
from tests.simulator.faults import Faults
from tests.simulator.history import Operation, Outcome, outcomes_of
from tests.simulator.invariants.across_groups import changes_in
from tests.simulator.key_model import TOO_LARGE
from tests.simulator.member import Observer, SimulatedMember

ACCOUNTS: Final = (b"A", b"B", b"C", b"D", b"E")
FLAGS: Final = (b"f1", b"f2", b"f3")

AIMED_SHARES: Final = {
    PrepareRound: 0.2,
    StoreEffects: 0.2,
    DecideRound: 0.2,
    Prepare: 0.2,
    Decide: 0.2,
    Commit: 0.2,
    Resolve: 2.0,
}
"""Of `Scenario.aimed_faults`. Most of these steps are much more frequent than those of moves."""

_Answers = list[tuple[Outcome, Any]]
"""For each command its outcome, and its reply if there is one."""

_TOO_LARGE_FOR_GROUPS: Final = "ERR the command or its reply is too large for several groups"

_NO_REPLY: Final = object()


class BankClients(SpecialClients, Observer):
    """There is one operation for each command with flags. `faults`: those that choose among all members."""

    kind = "bank"

    def __init__(self, clients: Clients, faults: Faults) -> None:
        super().__init__(clients)
        self._faults = faults
        self._database = self.scenario.bank_database
        self._steps: list[BankStep] = []
        self._coordinators: dict[int, int] = {}
        """Transaction -> the member of its client."""

    def start(self) -> None:
        for _ in range(self.scenario.bank_clients):
            self._go_on()

    def _go_on(self) -> None:
        actions = (self._transfer, self._watch, self._read_all, self._send_pipeline, self._use_flags)
        self.think(self.random.choices(actions, (3, 2, 3, 4, 4))[0])

    def _ask(self, kind: Kind, commands: Commands, then: Callable[[Operation, _Answers], None]) -> None:
        if self.clients.working:
            member = self.any_member()
            self.clients.ask(member, kind, commands, lambda op: then(op, _answers(op)), self._database).is_part = True

    def check(self, value_of: Callable[[bytes], Any]) -> None:
        """`value_of`: returns what a key has in the end."""
        if self._steps:
            journals = {account: value_of(journal_of(account)) or b"" for account in ACCOUNTS}
            check_bookings(self._steps, journals, {account: _number(value_of(account)) for account in ACCOUNTS})

    # ---- transfers

    def _any_amounts(self) -> dict[bytes, int]:
        payer, payee = self.random.sample(ACCOUNTS, 2)
        amount = self.random.randint(1, 99_999)
        return {payer: -amount, payee: amount}

    def _transfer(self) -> None:
        amounts = self._any_amounts()
        lines = [
            [b"INCRBY" if each > 0 else b"DECRBY", account, b"%d" % abs(each)] for account, each in amounts.items()
        ]
        self._book(amounts, lines, [], {})

    def _watch(self) -> None:
        amounts = self._any_amounts()
        self._ask(Kind.WRITE, [watch_command([*amounts])], partial(self._on_watched, amounts))

    def _on_watched(self, amounts: dict[bytes, int], _operation: Operation, answers: _Answers) -> None:
        [(_, stamps)] = answers
        if stamps is _NO_REPLY:
            return self._go_on()
        stamps = stamps if isinstance(stamps, list) else [stamps] * len(amounts)
        watched = [(self._database, account, stamp) for account, stamp in zip(amounts, stamps, strict=True)]
        return self._ask(Kind.READ, [[b"MGET", *amounts]], partial(self._set_balances, amounts, watched))

    def _set_balances(
        self, amounts: dict[bytes, int], watched: list[WatchStamp], operation: Operation, answers: _Answers
    ) -> None:
        if not (seen := self._note_read([*amounts], operation, answers)):
            return self._go_on()
        balances = {account: seen[account] + amount for account, amount in amounts.items()}
        line = [b"MSET", *(word for account, balance in balances.items() for word in (account, b"%d" % balance))]
        return self._book(amounts, [line], watched, balances)

    def _book(
        self, amounts: dict[bytes, int], lines: Commands, watched: list[WatchStamp], balances: Mapping[bytes, int]
    ) -> None:
        """`lines` change the balances: to these `balances`, or else to what they reply."""
        token = self.clients.token()
        lines = lines + [[b"APPEND", journal_of(account), token] for account in amounts]

        def on_answer(operation: Operation, answers: _Answers) -> None:
            [(outcome, replies)], seen = answers, dict(balances)
            if isinstance(replies, list):
                seen |= {argv[1]: reply for argv, reply in zip(lines, replies, strict=True) if argv[0] != b"MSET"}
            self._steps.append(
                BankStep(operation, Outcome.NOT_DONE if replies is None else outcome, token, amounts, seen)
            )
            self._go_on()

        self._ask(Kind.WRITE, [transaction(self._database, lines, watched)], on_answer)

    # ---- reads of all accounts

    def _read_all(self) -> None:
        keys, command = [*ACCOUNTS], [b"MGET", *ACCOUNTS]
        if self.random.random() < 0.5:
            keys.append(journal_of(self.random.choice(ACCOUNTS)))
            command = transaction(self._database, list(map(_read_of, keys)), [])
        self._ask(Kind.READ, [command], partial(self._on_read_all, keys))

    def _on_read_all(self, keys: list[bytes], operation: Operation, answers: _Answers) -> None:
        if (seen := self._note_read(keys, operation, answers)) and sum(seen[account] for account in ACCOUNTS):
            raise RuleBroken("all or nothing", f"operation {operation.number} has read {seen}")
        self._go_on()

    def _note_read(self, keys: list[bytes], operation: Operation, answers: _Answers) -> dict[bytes, int]:
        [(outcome, values)] = answers
        seen = {} if values is _NO_REPLY else dict(zip(keys, map(_number, values), strict=True))
        self._steps.append(BankStep(operation, outcome, seen=seen))
        return seen

    # ---- commands with one key

    def _send_pipeline(self) -> None:
        writes = self.random.choice((0, 0.5, 1))
        commands = [
            [b"APPEND", journal_of(account), self.clients.token()]
            if self.random.random() < writes
            else _read_of(self.random.choice((account, journal_of(account))))
            for account in self.random.choices(ACCOUNTS, k=self.random.choice((1, 1, 2, 7)))
        ]
        kind = Kind.WRITE if any(argv[0] == b"APPEND" for argv in commands) else Kind.READ
        self._ask(kind, commands, self._on_pipeline)

    def _on_pipeline(self, operation: Operation, answers: _Answers) -> None:
        step = None
        for (name, key, *token), (outcome, reply) in zip(operation.commands, answers, strict=True):
            step = BankStep(operation, outcome, seen={} if reply is _NO_REPLY else {key: _number(reply)}, follows=step)
            if name == b"APPEND":
                step.token, step.amounts = token[0], {key.upper(): 0}
            self._steps.append(step)
        self._go_on()

    # ---- flags

    def _use_flags(self) -> None:
        """`as_one`: what the command does to each flag."""
        token, flags = self.clients.token(), self.random.sample(FLAGS, len(FLAGS))
        kind, command, as_one = self.random.choice(
            (
                (Kind.WRITE, [b"MSET", *(word for flag in flags for word in (flag, token))], [b"SET", b"f", token]),
                (Kind.WRITE, [b"DEL", *flags], [b"DEL", b"f"]),
                (Kind.READ, [b"EXISTS", *flags], [b"EXISTS", b"f"]),
                (Kind.READ, [b"MGET", *flags], [b"GET", b"f"]),
                (Kind.READ, [b"GET", flags[0]], [b"GET", b"f"]),
            )
        )
        self._ask(kind, [command], partial(self._on_flags, as_one))

    def _on_flags(self, as_one: list[bytes], operation: Operation, answers: _Answers) -> None:
        [(outcome, reply)] = answers
        if isinstance(reply, int):
            reply = [at < reply for at in range(len(FLAGS))]
        if isinstance(reply, list) and len(set(reply)) > 1:
            raise RuleBroken("all or nothing", f"{operation.commands} has found {operation.replies}")
        reply = reply[0] if isinstance(reply, list) else TOO_LARGE if reply is _NO_REPLY else reply
        self.operations.append(replace(operation, commands=[as_one], replies=[reply], outcome=outcome, is_part=False))
        self._go_on()

    # ---- faults

    def on_write(self, member: SimulatedMember, write: Write) -> None:
        """A leader writes steps. A fault comes before or soon after their commit."""
        if not (self.scenario.aimed_faults and member.leads):
            return
        for change in (change for entry in write.entries for change in changes_in(entry)):
            if isinstance(change, PrepareRound | Prepare):
                self._coordinators[change.id] = change.member
            if isinstance(change, PrepareRound | StoreEffects | DecideRound | Prepare | Decide | Commit | Resolve):
                victim = self.clients.members[self.random.choice((member.id, self._coordinators[change.id]))]
                if self.random.random() < self.scenario.aimed_faults * AIMED_SHARES[type(change)]:
                    self.think(self._faults.strike, victim, between_us=(0, 2 * self.scenario.commit_us))


def _read_of(key: bytes) -> list[bytes]:
    return [b"GET" if key in ACCOUNTS else b"STRLEN", key]


def _number(reply: bytes | int | None) -> int:
    return int(reply or 0)


def _answers(operation: Operation) -> _Answers:
    """Two errors say that a command takes effect. Its locks stop all who could see that it has not yet."""
    replies: Sequence[object] = operation.replies
    if len(replies) != len(operation.commands):
        replies = [_NO_REPLY] * len(operation.commands)
    answers: _Answers = []
    for outcome, reply in zip(outcomes_of(operation), replies, strict=True):
        if not isinstance(reply, tuple):
            answers.append((outcome, reply))
        elif reply == TOO_LARGE or reply[1].startswith("UNKNOWN The command takes effect"):
            answers.append((Outcome.OK, _NO_REPLY))
        elif outcome is not Outcome.OK or reply[1].startswith(_TOO_LARGE_FOR_GROUPS):
            answers.append((Outcome.NOT_DONE if outcome is Outcome.OK else outcome, _NO_REPLY))
        else:
            raise RuleBroken("no other errors", f"{operation.commands} has got {reply}")
    return answers

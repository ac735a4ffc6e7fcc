"""Hostile clients attack three real members, and ordinary clients measure the effect.

A campaign sends absurd commands, each over its own connection. A command is sent alone, in a pipeline after a write,
inside MULTI, or inside RAFT.ONCE. Then several clients at once send long commands (`rushes.py`). Meanwhile each member
has an ordinary client that reads and writes all the time, and remembers its longest wait. At the end, `check` makes
sure that every process still runs, the same member leads in the same term, all states are equal, and no acknowledged
write is missing. Then it restarts all members and checks again::

    python -m tests.hostile --seed 1 --inputs 20000
"""

import socket
import threading
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from random import Random
from typing import Any, Final, NamedTuple, Self

import hiredis

from raftkv.commands.command import Command, Kind
from raftkv.frontend.local_commands import LOCAL_COMMANDS
from raftkv.redis.registry import COMMANDS
from raftkv.replica.system.commands import SYSTEM_COMMANDS
from tests.hostile import rushes
from tests.hostile.extremes import ALL_KEYS, PREPARATION, Argv, Extremes
from tests.integration.cluster import Cluster, Member, ReplyError, wait_until
from tests.support.verdicts import wait_verdicts

MEANT_TO_DISTURB: Final = frozenset(
    {
        *("shutdown", "debug", "failover", "replicaof", "slaveof", "raft.node", "raft.transfer_leader"),
        *("raft.trigger_election", "raft.cluster", "client|kill", "client|pause", "flushall", "flushdb", "swapdb"),
    }
)
"""With these commands, an operator can stop or change a cluster. Other tests send them wrong arguments."""

ANSWER_S_MAX: Final = 60.0
"""A member that does not answer within this time counts as hanging."""

RUSH_S_MAX: Final = 300.0
"""The same for each command of a rush, which has to wait for the commands of many others."""


def specs() -> list[Command]:
    """Return every command and subcommand that any client may send at any time."""
    table = {spec.name: spec for spec in (*COMMANDS.values(), *SYSTEM_COMMANDS.values(), *LOCAL_COMMANDS.values())}
    every = [each for spec in table.values() for each in (spec.subcommands or (spec,))]
    return [spec for spec in every if not {spec.name, spec.name.partition("|")[0]} & MEANT_TO_DISTURB]


class Input(NamedTuple):
    """A command, and how a hostile client sends it."""

    mode: str
    argv: Argv

    def commands(self, session: int) -> list[Argv]:
        match self.mode:
            case "behind a write":
                return [[b"SET", b"{k}written", b"1"], self.argv]
            case "in MULTI":
                return [[b"MULTI"], [b"INCR", b"{k}counter"], self.argv, [b"EXEC"]]
            case "in RAFT.ONCE":
                return [[b"RAFT.ONCE", b"%d" % session, b"%d" % time.monotonic_ns(), *self.argv]]
        return [self.argv]

    def __str__(self) -> str:
        words = b" ".join(word if len(word) <= 24 else word[:20] + b"..." for word in self.argv[:8])
        more = f" ... ({len(self.argv)} words)" if len(self.argv) > 8 else ""
        return f"{self.mode}: {words.decode('utf-8', 'backslashreplace')}{more}"


def inputs(chance: Random, count: int) -> Iterator[Input]:
    """Make commands from each spec in turn. `chance` draws their arguments and the way to send them."""
    extremes, table = Extremes(chance), specs()
    for number in range(count):
        spec = table[number % len(table)]
        modes = ["alone", "behind a write", "in MULTI"] + (["in RAFT.ONCE"] if spec.kind is Kind.WRITE else [])
        yield Input(chance.choice(modes), extremes.argv(spec))


class Bystander(threading.Thread):
    """An ordinary client of one member. It increments a counter of its own, reads it, and times both."""

    def __init__(self, member: Member) -> None:
        super().__init__(daemon=True)
        self.longest_s = 0.0
        """The longest time for one command since this was last set to 0."""

        self.acknowledged = 0
        self.errors: Counter[str] = Counter()
        self.key = f"bystander:{member.id}"
        self._member = member
        self._stopping = threading.Event()

    def run(self) -> None:
        with self._member.client(timeout_s=ANSWER_S_MAX) as client:
            while not self._stopping.is_set():
                for command in ("INCR", "GET"):
                    began = time.monotonic()
                    try:
                        value = int(client(command, self.key))
                    except ReplyError as error:
                        if not str(error).startswith("OOM"):  # a rush lowers the limit for memory
                            self.errors[str(error)] += 1
                    except OSError as error:
                        self.errors[repr(error)] += 1
                        return
                    else:
                        self.acknowledged = max(self.acknowledged, value)
                    self.longest_s = max(self.longest_s, time.monotonic() - began)

    def stop(self) -> None:
        self._stopping.set()
        self.join(ANSWER_S_MAX)


class Report(NamedTuple):
    """`waits`: for each input, the longest wait of an ordinary client. The longest comes first."""

    sent: int
    waits: list[tuple[float, Input]]


class Campaign:
    """Use it in a `with` statement. It prepares the keys, and starts and stops the ordinary clients."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.leader = cluster.wait_leader()
        self._bystanders = [Bystander(member) for member in cluster]
        self._term = self._term_now()

    def __enter__(self) -> Self:
        with self.leader.client() as client:
            self._session = client("RAFT.SESSION", "OPEN")
        self.prepare()
        for bystander in self._bystanders:
            bystander.start()
        return self

    def __exit__(self, *_: object) -> None:
        for bystander in self._bystanders:
            bystander.stop()

    def prepare(self) -> None:
        """Write the keys again on which the hostile commands work."""
        with self.leader.client(ANSWER_S_MAX) as client:
            client("DEL", *ALL_KEYS)
            for argv in PREPARATION:
                client(*argv)

    def send(self, chance: Random, sent: Sequence[Input] | Iterator[Input], each: int = 500) -> Report:
        """Send every input to a member, and wait until it is answered. Keys are made anew after `each` inputs."""
        members, waits = list(self.cluster), []
        count = 0
        for count, hostile in enumerate(sent, 1):
            for bystander in self._bystanders:
                bystander.longest_s = 0.0
            self._send_one(chance.choice(members), hostile)
            waits.append((max(bystander.longest_s for bystander in self._bystanders), hostile))
            if count % each == 0:
                self.prepare()
        return Report(count, sorted(waits, key=lambda wait: -wait[0]))

    def errors(self) -> Counter[str]:
        """Return the errors that ordinary clients have seen, and how often."""
        return sum((bystander.errors for bystander in self._bystanders), Counter[str]())

    def rush(self, clients: int = 4) -> list[tuple[float, str]]:
        """Have several clients make each rush at once. Return the longest waits of ordinary clients."""
        members, waits = list(self.cluster), []
        with self.leader.client(ANSWER_S_MAX) as client:
            rushes.prepare(client)
        for name, send in rushes.rushes():
            for bystander in self._bystanders:
                bystander.longest_s = 0.0
            with ExitStack() as stack, ThreadPoolExecutor(clients) as pool:
                hostile = [stack.enter_context(members[n % len(members)].client(RUSH_S_MAX)) for n in range(clients)]
                for client in hostile:
                    assert client("SCARD", rushes.LARGE) == rushes.MEMBERS  # now the member has applied this write
                assert list(pool.map(send, hostile)) == [None] * clients
            self._wait_until_served()
            waits.append((max(bystander.longest_s for bystander in self._bystanders), f"{clients} clients: {name}"))
        return sorted(waits, reverse=True)

    def _wait_until_served(self) -> None:
        """Wait for the ordinary clients. Otherwise their longest wait might count for what is sent next."""
        before = [(each, each.acknowledged + 1) for each in self._bystanders]
        wait_until(
            "all are served", lambda: all(each.acknowledged > n or each.errors for each, n in before), ANSWER_S_MAX
        )

    def _send_one(self, member: Member, hostile: Input) -> None:
        """Close our half of the connection after the command. So the member closes the connection when it has
        answered."""
        commands: list[Any] = [tuple(argv) for argv in hostile.commands(self._session)]
        data = b"".join(map(hiredis.pack_command, commands))
        with socket.create_connection(("127.0.0.1", member.port), timeout=ANSWER_S_MAX) as sock:
            sender = threading.Thread(target=_send_all, args=(sock, data))
            sender.start()
            try:
                while sock.recv(1 << 20):
                    pass
            except ConnectionError:
                pass  # closed before everything was sent: a protocol error, say
            except TimeoutError as error:
                raise AssertionError(f"member {member.id} has not answered for {ANSWER_S_MAX} s: {hostile}") from error
            sender.join()

    def check(self) -> None:
        """Check everything that no input may change. This ends the ordinary clients and restarts all members."""
        for bystander in self._bystanders:
            bystander.stop()
        self._check_members()
        for member in self.cluster:
            assert member.terminate() == 0, f"member {member.id} did not stop well"
        for member in self.cluster:
            member.start()
        self.cluster.wait_leader()
        self._check_states()

    def _check_members(self) -> None:
        for member in self.cluster:
            assert member.process is not None
            assert member.process.poll() is None, f"member {member.id} ended:\n{member.log_text()[-4000:]}"
            assert "member_failed" not in member.log_text(), f"member {member.id} failed:\n{member.log_text()[-4000:]}"
        assert self._term_now() == self._term, "there was an election"
        self._check_states()

    def _check_states(self) -> None:
        leader = self.cluster.wait_leader()
        wait_verdicts(leader, {"equal"})
        with leader.client(ANSWER_S_MAX) as client:
            for bystander in self._bystanders:
                found = int(client("GET", bystander.key) or 0)
                assert found >= bystander.acknowledged, f"{bystander.key}: {bystander.acknowledged} were acknowledged"

    def _term_now(self) -> int:
        status = wait_until("the leader tells its term", self.leader.status)
        return int(status["term"]) if status["role"] == "leader" else -1


def _send_all(sock: socket.socket, data: bytes) -> None:
    try:
        sock.sendall(data)
        sock.shutdown(socket.SHUT_WR)
    except OSError:
        pass  # the member has closed the connection, which it may

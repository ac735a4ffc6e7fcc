"""Transactions on custom machines, mixed at random with everything else that a member does.

Each write has a word of its own, and replies its place in the journal. So the journal tells what was executed, how
often and in which order.
"""

from itertools import count
from random import Random

import pytest

from raftkv.commands.replies import OK, Error
from tests.support.journals import JOURNALS

pytestmark = pytest.mark.internal_errors("bug")

WRITES = (b"ADD", b"ADD", b"ADD", b"GIVE", b"TAKE", b"REFUSE", b"BUG")


class Play:
    def __init__(self, cluster, seed):
        self.cluster, self.chance = cluster, Random(seed)
        self.numbers = count(1)
        self.places = {}
        """Word -> its place, as a client was told."""

        self.blocked = []
        self.transactions = 0
        admin = cluster.connect()
        assert admin.ask("ACL SETUSER limited on nopass +@all -give") == OK
        self.session = admin.ask("RAFT.SESSION OPEN")
        self.clients = [cluster.connect(at=1 + number % 2) for number in range(6)]
        self.limited = self.clients[0]
        assert self.limited.ask("AUTH limited any") == OK
        self.subscriber = cluster.connect(at=2)
        self.subscriber.ask("SUBSCRIBE journal")

    def command(self):
        if self.chance.random() < 0.2:
            return [b"SIZE"]
        word = b"rude" if self.chance.random() < 0.02 else b"w%d" % next(self.numbers)
        return [self.chance.choice(WRITES), word]

    def pipeline(self):
        commands = []
        for _ in range(self.chance.randint(1, 3)):
            kind = self.chance.random()
            if kind < 0.6:
                queued = [self.command() for _ in range(self.chance.randint(1, 7))]
                commands += [[b"MULTI"], *queued, [b"EXEC" if kind < 0.55 else b"DISCARD"]]
            elif kind < 0.7:
                number = next(self.numbers)
                commands += [[b"RAFT.ONCE", b"%d" % self.session, b"%d" % number, b"ADD", b"w%d" % number]] * 2
            else:
                commands.append(self.command())
        return commands

    def round(self):
        cluster, chance = self.cluster, self.chance
        if chance.random() < 0.5:
            self.blocked.append((cluster.connect(at=2), [b"TAKE", b"w%d" % next(self.numbers), b"TIMEOUT_MS", b"0"]))
            self.blocked[-1][0].send(self.blocked[-1][1])
        cluster.open(3)  # it may lead, and only a member with a port measures its memory
        is_full = chance.random() < 0.1
        self.clients[1].send([b"CONFIG", b"SET", b"maxmemory", b"1mb" if is_full else b"0"])
        assert self.reply_of(self.clients[1]) == OK
        cluster.advance(100, step_ms=50)
        sent = {client: self.pipeline() for client in self.clients}
        for client, commands in sent.items():
            cut = chance.choice([0, chance.randrange(len(commands))])
            client.post(*commands[:cut])
            cluster.step_randomly(chance)
            client.post(*commands[cut:])
        if chance.random() < 0.2:
            cluster.replicas[chance.randint(1, 3)].trigger_election()
        for _ in range(10):
            cluster.step_randomly(chance)
        for client, commands in sent.items():
            self.note_all(client, [(argv, self.reply_of(client)) for argv in commands], is_full)
        if chance.random() < 0.1:
            cluster.restart(3)
            cluster.advance(1000, step_ms=50)

    def reply_of(self, client):
        for _ in range(200):
            if not client.is_silent:
                break
            self.cluster.advance(20, step_ms=20)
        return client.receive()

    def note_all(self, client, answered, is_full):
        queued = None
        for argv, reply in answered:
            if argv == [b"MULTI"]:
                queued = []
            elif queued is None:
                self.note(argv, reply)
            elif len(argv) == 2 or argv == [b"SIZE"]:
                queued.append(argv)
            else:
                if argv == [b"EXEC"]:
                    self.note_transaction(client, queued, reply, is_full)
                queued = None

    def note_transaction(self, client, queued, reply, is_full):
        names = {argv[0] for argv in queued}
        is_forbidden = (client is self.limited and b"GIVE" in names) or any(b"rude" in argv for argv in queued)
        if isinstance(reply, Error):
            assert reply.text.startswith("EXECABORT"), reply
            assert is_forbidden or (is_full and b"ADD" in names), reply
            return
        assert not is_forbidden
        assert not (is_full and b"ADD" in names)
        self.transactions += 1
        size = None
        for argv, each in zip(queued, reply, strict=True):
            assert isinstance(each, Error) == (argv[0] in (b"REFUSE", b"BUG")), (argv, each)
            self.note(argv, each)
            if isinstance(each, int):
                assert size is None or each == size + (argv != [b"SIZE"]), "another command came in between"
                size = each

    def note(self, argv, reply):
        if isinstance(reply, int) and argv != [b"SIZE"]:
            assert self.places.setdefault(argv[-1], reply) == reply

    def check(self):
        cluster = self.cluster
        cluster.advance(1000, step_ms=50)
        for client, argv in self.blocked:
            if not client.is_silent:
                self.note(argv[:2], client.receive())
        words = self.clients[1].ask("WORDS")
        assert words == sorted(self.places, key=self.places.get)
        assert [self.subscriber.receive()[2] for _ in words] == words
        assert self.subscriber.is_silent
        replicas = [*cluster.replicas.values(), cluster.replayed(1)]
        for replica in replicas:
            assert [effect.arguments[0] for effect in replica.system_machine.outbox.waiting.values()] == words
        assert len({(each.machine.state_hash(), each.state.changes.value) for each in replicas}) == 1
        assert self.transactions > 10


@pytest.mark.parametrize("machine", JOURNALS, ids=["Machine", "low-level"])
@pytest.mark.parametrize(
    "seed", [pytest.param(1, marks=pytest.mark.slow), *(pytest.param(n, marks=pytest.mark.long) for n in range(2, 8))]
)
def test_transactions_are_atomic_and_leave_all_members_equal(make_cluster, machine, seed):
    play = Play(make_cluster(voters=3, machine_class=machine), seed)
    for _ in range(15):
        play.round()
    play.check()

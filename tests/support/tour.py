"""The cluster and the state machine of docs/internals/tour.md."""

from functools import partial

import raftkv
from raftkv.machine.declared.results import write_in
from raftkv.raft import messages as raft
from raftkv.sharding.entries import GROUPS, decode_change
from raftkv.wire.peer import Forward, ForwardReply, GroupOutcome, LeaderSync
from raftkv.wire.visible import visible
from tests.raft.script import describe
from tests.support.cluster import Cluster

TOPICS = {"appends", "syncs", "applies", "heartbeats", "votes", "forwards", "snapshots"}


class Shop(raftkv.Machine):
    stock: int = 5
    paid: int = 0

    @raftkv.write
    def buy(self, count: int) -> int:
        self.stock -= count
        self.charge(count)
        if self.stock < 0:
            raise raftkv.Refused("sold out")
        return self.stock

    @raftkv.effect(durable=True)
    def charge(self, count: int) -> raftkv.Then:
        print(f"charging for {count} items")
        return raftkv.then(self.charged, count)

    @raftkv.write
    def charged(self, count: int) -> None:
        self.paid += count

    @raftkv.read
    def totals(self) -> list[int]:
        return [self.stock, self.paid]


class TracedCluster(Cluster):
    """A test cluster that prints what its members send, store and apply. Member 1 leads at first."""

    def __init__(self, voters=3, **flags):
        self.unreachable = set()
        """Members that send messages, but receive none."""

        self.loses_acknowledgements = False
        self._topics = set()
        super().__init__(voters, **flags)
        self.does_jobs = True

    def trace(self, *topics):
        """Print only these of `TOPICS` from now on."""
        if not TOPICS.issuperset(topics):
            raise ValueError(f"the topics are {sorted(TOPICS)}")
        self._topics = set(topics)

    def fail_over(self, to):
        """Kill member 1, repair the network, and let the member `to` be the first to start an election."""
        self.unreachable = set()
        self.kill(1)
        self.replicas[to].trigger_election()
        self.run()

    def run_effects(self, at):
        """Call a leader's due effects once, in place of its `EffectRunner`, which needs trio. The results wait for the
        member's next turn."""
        replica = self.replicas[at]
        for due in replica.effects.take_due():
            print(f"  {at} runs effect {due.id}")
            write = write_in(replica.machine.run_effect(due.effect, due.id), due.effect)
            replica.effects.results.add(due.id, write, lambda _error: None)

    def deliver(self, sender, sends):
        for peer, message in sends:
            topic, text = _topic_and_text(message)
            is_lost = peer in self.unreachable or (self.loses_acknowledgements and type(message) is raft.AppendReply)
            self._print(topic, {sender, peer}, f"{sender}->{peer} {text}{' (lost)' if is_lost else ''}")
            if not is_lost:
                super().deliver(sender, [(peer, message)])

    def _make_replica(self, number, settings, store, snapshots=None):
        replica = super()._make_replica(number, settings, store, snapshots)
        replica.state.apply = partial(self._apply, number, replica.state.apply)
        store.append = partial(self._store, number, store.append)
        return replica

    def _store(self, member, append, writes):
        for write in writes:
            for entry in write.entries:
                self._print("syncs", {member}, f"  {member} syncs entry {entry.index}")
        return append(writes)

    def _apply(self, member, apply, entry, batch, *arguments, **options):
        if batch.commands:
            self._print("applies", {member}, f"  {member} applies entry {entry.index}: {_as_text(batch.commands)}")
        return apply(entry, batch, *arguments, **options)

    def _print(self, topic, members, line):
        """Lines about killed members are left out."""
        if topic in self._topics and not members & self.cut_off:
            print(line)


def _topic_and_text(message):
    match message:
        case raft.Append() | raft.AppendReply():
            return "appends", describe(message)
        case raft.Heartbeat() | raft.HeartbeatReply():
            return "heartbeats", describe(message)
        case raft.VoteRequest(pre=False) | raft.VoteReply(pre=False):
            return "votes", describe(message)
        case raft.SnapshotChunk(index=index, data=data):
            return "snapshots", f"a chunk of snapshot {index}" if data else f"how much of snapshot {index} do you have?"
        case raft.SnapshotReply(_, index, received_bytes, is_installed):
            progress = "installed" if is_installed else "chunk stored" if received_bytes else "nothing yet"
            return "snapshots", f"snapshot {index}: {progress}"
        case Forward(commands=commands):
            return "forwards", f"forward {_as_text(commands)}" if commands else "what is the read index?"
        case ForwardReply(replies=[index]) if index.isdigit():
            return "forwards", f"the read index is {int(index)}"
        case ForwardReply() | GroupOutcome(replies=[_, *_]):
            return "forwards", "reply"
        case LeaderSync(index=index):
            return "forwards", f"leader sync: my newest entry is {index}"
    return None, ""


def _as_text(commands):
    return ", ".join(map(_command_as_text, commands))


def _command_as_text(argv):
    if argv[0] == GROUPS:
        return type(decode_change(argv[1])).__name__
    return visible(b" ".join(argv).decode(errors="backslashreplace"))

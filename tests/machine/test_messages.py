"""A machine notifies its clients with `context.publish`. What is rolled back publishes nothing."""

import pytest

import raftkv
from raftkv.commands.replies import Error
from raftkv.errors import CommandError
from raftkv.machine.interface import Context
from raftkv.testing import Harness


class Bell(raftkv.Machine):
    rings: int = 0

    @raftkv.write
    def ring(self, ending: str) -> int | Error:
        self.rings += 1
        self.context.publish("bell", ending)
        self.context.note_change(ending.encode())
        if ending == "refused":
            raise raftkv.Refused("no")
        return Error("ERR no") if ending == "error" else 1 // (ending != "bug")


class TunedBell(Bell):
    name = "bell"
    version = 2

    @raftkv.migrate(version=2)
    def tune(self) -> None:
        self.context.publish(b"bell", self.rings)


class BrokenBell(TunedBell):
    name = "bell"

    def tune(self) -> None:
        super().tune()
        raise raftkv.Refused("no")


def test_only_commands_that_succeed_publish_and_invalidate():
    context = Context(index=1, term=1, time_ms=1, seed=1)
    Bell().handle_write(context, [[b"ring", each] for each in b"first refused error bug last".split()])
    assert context.published == [(b"bell", b"first", False), (b"bell", b"last", False)]
    assert context.changed == [(b"first", 0), (b"last", 0)]


def test_the_harness_lists_the_messages():
    harness = Harness(TunedBell)
    harness.call("ring", "ding")
    with pytest.raises(CommandError):
        harness.call("ring", "refused")
    assert harness.messages == [(b"bell", b"0"), (b"bell", b"ding")]


@pytest.mark.parametrize("at", [1, 2], ids=["leader", "follower"])
def test_a_subscriber_gets_nothing_from_a_refused_command(make_cluster, at):
    cluster = make_cluster(voters=3, machine_class=f"{__name__}:Bell")
    subscriber = cluster.connect(at=at)
    subscriber.ask("SUBSCRIBE bell")
    cluster.connect().pipeline("ring refused", "ring ding")
    cluster.advance(100)
    assert subscriber.receive() == [b"message", b"bell", b"ding"]
    assert subscriber.is_silent


@pytest.mark.slow
@pytest.mark.parametrize(("machine", "messages"), [("TunedBell", [b"1"]), ("BrokenBell", [])])
def test_the_trial_of_a_migration_publishes_nothing(make_cluster, machine, messages):
    cluster = make_cluster(machine_class=f"{__name__}:Bell")
    cluster.connect().ask("ring ding")
    cluster._flags["machine-class"] = f"{__name__}:{machine}"
    cluster.restart(1)
    port, sent = cluster.open(1), []
    port._frontend.publishing._enqueue = lambda queued: sent.extend(each.message for each in queued.publications)
    cluster.connect(at=1).ask("SUBSCRIBE bell")
    cluster.advance(3000)
    assert cluster.replicas[1].leads
    assert sent == messages

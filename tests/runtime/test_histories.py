"""Differences that show after the handshake. `tests/integration/test_old_copies.py` has whole members."""

from dataclasses import dataclass
from types import SimpleNamespace

import pytest
import trio

from raftkv.errors import ProtocolError, Removed
from raftkv.raft.messages import Append, Entry, EntryKind
from raftkv.runtime.joining import auto_joining
from raftkv.runtime.peers.histories import Histories
from raftkv.runtime.peers.log_comparison import LogComparison
from raftkv.wire.peer import HelloReply
from tests.runtime.test_log_comparison import node_with
from tests.support.cluster import Log


@dataclass(eq=False)
class Link:
    peer_id: int = 3
    heard_ms: int = 0
    closed: bool = False

    def close(self, _reason):
        self.closed = True


def linked(node, summary):
    link, said = Link(), HelloReply(True, "", 3, 77, "", history=b"same", log=summary)
    histories = Histories(node, {3: link}, lambda: b"same", Log())
    assert not histories.refuses(said)
    histories.on_linked(link, said)
    link.heard_ms += 1
    histories.on_tick()
    return histories, link, said


@pytest.mark.parametrize("data", [b"1b", b"1x"])
def test_a_member_that_was_behind_compares_when_it_has_the_entry(data):
    node = node_with("1a", 1)
    histories, link, said = linked(node, LogComparison(node_with("1a 1b", 2)).summary())
    node.on_message(2, Append(1, 1, 1, 2, [Entry(2, 1, EntryKind.COMMANDS, data)]))
    histories.on_tick()
    assert link.closed == histories.refuses(said) == (data == b"1x")


def test_a_leader_that_contradicts_a_committed_entry_is_refused_even_without_a_summary():
    node = node_with("1a", 1)
    histories, _, said = linked(node, None)
    with pytest.raises(ProtocolError):
        node.on_message(3, Append(2, 0, 0, 0, [Entry(1, 2, EntryKind.COMMANDS, b"")]))
    histories.on_tick()
    assert histories.refuses(said)


async def test_a_leader_with_another_history_cannot_replace_a_member_with_an_automatic_id(monkeypatch, autojump_clock):
    async def leader_without_this_member(*_):
        return "host:2", SimpleNamespace(id=2, peer_addresses={}, cluster_id="cluster", history="")

    monkeypatch.setattr(auto_joining, "find_leader", leader_without_this_member)
    node, settings = node_with("1a", 1), SimpleNamespace(cluster=SimpleNamespace(join="host:2"))
    histories = Histories(node, {}, bytes, Log())
    node.leader_id, histories.differing = None, {2: 77}
    with trio.move_on_after(60):
        await auto_joining.keep_place(settings, node, "cluster", histories, Log())
    histories.differing.clear()
    with pytest.raises(Removed):
        await auto_joining.keep_place(settings, node, "cluster", histories, Log())

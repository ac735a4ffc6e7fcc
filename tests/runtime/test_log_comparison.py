"""Which logs contradict each other. "1a 2b" is a log of two entries, each with its term and its data."""

from __future__ import annotations

import pytest

from raftkv.errors import StorageCorrupt
from raftkv.raft.log import Log
from raftkv.raft.messages import Append, Entry, EntryKind
from raftkv.raft.state import Role
from raftkv.runtime.peers.log_comparison import LogComparison
from tests.raft.alone import Alone


def node_with(log, commit):
    entries = [Entry(at, int(each[0]), EntryKind.COMMANDS, each.encode()) for at, each in enumerate(log.split(), 1)]
    alone = Alone()
    alone.receives(2, Append(entries[-1].term, 0, 0, commit, entries))
    return alone.node


def differ(left, right):
    left, right = LogComparison(left), LogComparison(right)
    return left.contradicts(right.summary()) or right.contradicts(left.summary())


@pytest.mark.parametrize(
    ("log", "commit", "is_different"),
    [
        ("1a", 1, False),
        ("1a 2b 2c 3d", 4, False),
        ("1a 1x", 1, False),
        ("1a 2b 3x", 3, False),
        ("1a 1x", 2, True),
        ("1a 2x 3x", 3, True),
        ("1a 2b 2x", 1, True),
    ],
)
def test_only_uncommitted_entries_of_different_terms_may_differ(log, commit, is_different):
    assert differ(node_with("1a 2b 2c", 2), node_with(log, commit)) == is_different


def test_a_leader_has_all_entries_of_its_term():
    leader = node_with("1a 2b", 1)
    leader.role = Role.LEADER
    assert differ(leader, node_with("1a 2b 2c", 1))
    assert not differ(leader, node_with("1a 2b 3c", 3))


def test_an_entry_that_was_applied_before_a_restart_counts_as_committed():
    restarted = LogComparison(node_with("1a 1b", 1), applied_before=2)
    assert restarted.contradicts(LogComparison(node_with("1a 2x", 2)).summary())


def test_compacted_and_unreadable_entries_prove_nothing():
    def read_damaged(*_):
        raise StorageCorrupt("damaged")

    compacted, damaged = node_with("1a 1b", 2), node_with("1a 1b", 2)
    compacted.compact(2)
    damaged.log = Log(last_index=2, terms=[(1, 1)], commit=2, read_stored=read_damaged)
    for node in (compacted, damaged):
        assert not differ(node, node_with("1a", 1))
        assert not differ(node, node_with("1a 1b", 2))

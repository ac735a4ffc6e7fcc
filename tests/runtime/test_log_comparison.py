"""Which logs contradict each other. "1a 2b" is a log of two entries, each with its term and its data."""

import pytest

from raftkv.errors import StorageCorrupt
from raftkv.raft.log import Log
from raftkv.raft.messages import Append, Entry, EntryKind
from raftkv.raft.state import Role
from raftkv.runtime.peers.log_comparison import LANDMARKS_MAX, LogComparison
from tests.raft.alone import Alone

ENTRY = Entry(1, 1, EntryKind.COMMANDS, b"")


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


def compacted(log):
    """The comparison of a member that has committed and compacted its whole log, and has restarted."""
    node = node_with(log, len(log.split()))
    landmarks = LogComparison(node).landmarks
    node.compact(node.log.commit)
    return LogComparison(node, landmarks=landmarks)


@pytest.mark.parametrize(
    ("left", "right", "is_different"),
    [
        ("1a 1b 1c 1d", "1a 1b 1c 2- 2x 2y 2z", True),
        ("1a 1b 1c 1d 1e 1f 1g", "1a 1b 1c 2- 2x 2y 2z 2z", True),
        ("1a 1b 2- 2c 2d", "1a 1b 2- 2x 2y 2z 2z", True),
        ("1a 1b 2- 2c 2d", "1a 1b 3- 3x 3y 3z 4- 4z", True),
        ("1a 1b 3- 3c 3d", "1a 1b 2- 2x 2y 2z 2z 4- 4z", True),
        ("1a 1b 1c", "1a 1b 1c 2- 2x 2y 2z", False),
        ("1a 1b 2-", "1a 1b 2- 2x 2y 2z 3- 4- 4z", False),
    ],
)
def test_landmarks_show_a_difference_after_compaction(left, right, is_different):
    left, right = compacted(left), compacted(right)
    assert left.contradicts(right.summary()) == right.contradicts(left.summary()) == is_different


def test_a_term_has_the_same_landmarks_however_it_is_committed_and_compacted():
    node = node_with("1a 1b 1c 1d 2e 3f 3g 3h 3i 3j", 0)
    comparison = LogComparison(node)
    for index in range(1, 11):
        node.log.commit = index
        comparison.note_landmarks()
        node.compact(index - 1)
    assert [each.index for each in comparison.landmarks] == [1, 2, 4, 5, 6, 7]


def test_only_the_newest_landmarks_are_kept():
    node = node_with("1a", 1)
    node.log = Log(last_index=1000, terms=[(n, n) for n in range(1, 1001)], commit=1000, read_stored=lambda *_: [ENTRY])
    assert [each.index for each in LogComparison(node).landmarks] == [*range(1, 1001)][-LANDMARKS_MAX:]


def test_landmarks_of_entries_that_the_disk_has_lost_are_dropped():
    restarted = LogComparison(node_with("1a 1b", 2), landmarks=compacted("1a 1b 3c 3d").landmarks)
    assert not restarted.contradicts(compacted("1a 1b 2x 2y").summary())

"""Where a restore cuts the groups. The archives are only file names, and the entries are a table."""

import pytest

from raftkv.archive.archives import BEHIND_MS_MAX, ClusterArchives
from raftkv.archive.plan import (
    CommandPattern,
    FoundCommand,
    RestoreTarget,
    awaited_for_bound,
    awaited_for_command,
    find_bound,
    plan_end,
    plan_restore,
)
from raftkv.archive.replay import Moment
from raftkv.archive.search import Sent
from raftkv.errors import InvalidRequest
from raftkv.storage.archive import Archive

DEL = CommandPattern("DEL", [b"DEL"])


class Names:
    def __init__(self, paths):
        self._paths = paths

    def list(self, folder, **_):
        inside = [path.removeprefix(f"{folder}/") for path in self._paths if path.startswith(f"{folder}/")]
        return sorted({path.partition("/")[0] for path in inside})


def cluster(*ends_ms):
    """Each group has a backup of entry 1, and a log up to entry 10, which is complete up to its date here."""
    paths = []
    for group, end_ms in enumerate(ends_ms, 1):
        folder = "top/a-1" if group == 1 else f"top/a.group{group}/b{group}-1"
        paths += [f"{folder}/{1:016d}-1-1-m1.backup", f"{folder}/{2:016d}-{10:016d}-{end_ms + 1}-1-m1.log"]
    return ClusterArchives(Archive(Names(paths), "top/a-1"))


def sent(name, index, moment_us, position=0):
    return Sent(index=index, moment_us=moment_us, position=position, database=0, argv=[name.encode()])


class Log:
    """Every entry has the timestamp 50,000 us, and these `writes`."""

    def __init__(self, *writes, flush_parts=(), transaction=None, last_transaction_us=0):
        self.writes, self.flush_parts = list(writes), dict(flush_parts)
        self.transaction, self.last_transaction_us = transaction, last_transaction_us

    def entry_at(self, _archive, _index):
        return Moment.at(50_000), self.writes

    def first_part_of(self, archive, _flush):
        return self.flush_parts.get(archive.group)

    def oldest_transaction(self, *_):
        return self.transaction

    def has_transactions_after(self, _archive, moment_us):
        return self.last_transaction_us > moment_us


def cut(archives, target, log=None, command=None):
    """Return the exact moments by group, and the moment of the other groups. Without a log, no entry may be read."""
    plan = plan_restore(archives, find_bound(archives, target, log), command, log)
    return {group: each.moment for group, each in plan.exact.items()}, plan.rest


def found_in(archives, group, command):
    return FoundCommand(archives.at(group, command.date_ms), command)


def before(index, group=0):
    return RestoreTarget(Moment(index, group=group), is_exclusive=True)


@pytest.mark.parametrize(
    ("target", "expected"),
    [
        (RestoreTarget(), ({}, Moment())),
        (RestoreTarget(Moment(date_ms=50)), ({}, Moment(date_ms=50))),
        (RestoreTarget(Moment(date_ms=50), is_exclusive=True), ({}, Moment(date_ms=49))),
        (RestoreTarget(Moment(5)), ({1: Moment(5)}, Moment())),
        (before(5), ({1: Moment(4)}, Moment())),
        (before(11), ({1: Moment(10)}, Moment())),
    ],
)
def test_one_group_is_cut_where_the_target_says(target, expected):
    assert cut(cluster(100), target) == expected


def test_an_entry_beyond_the_archive_may_only_limit_a_search_in_one_group():
    search = RestoreTarget(Moment(99, group=1), command=DEL)
    assert find_bound(cluster(100), search, None).restored[1].moment.index == 99
    for archives, target in ((cluster(100), before(12)), (cluster(100, 100), search)):
        with pytest.raises(InvalidRequest, match="has no entry"):
            find_bound(archives, target, None)


@pytest.mark.parametrize(("position", "moment"), [(0, Moment(4)), (2, Moment(5, commands=2))])
def test_earlier_commands_of_the_same_entry_stay(position, moment):
    archives = cluster(100, 100)
    command = found_in(archives, 2, sent("DEL", 5, 50_000, position))
    assert cut(archives, RestoreTarget(command=DEL), command=command) == ({2: moment}, Moment.at(49_999))


def test_an_entry_gives_the_other_groups_its_timestamp():
    archives, log, entry = cluster(100, 100), Log(sent("DEL", 5, 50_000)), Moment(5, group=2)
    assert cut(archives, RestoreTarget(entry), log) == ({2: entry}, Moment.at(50_000))
    assert cut(archives, before(5, 2), log) == ({2: Moment(4)}, Moment.at(49_999))
    assert cut(archives, before(5, 2), Log()) == ({2: Moment(4)}, Moment.at(50_000))


def test_a_flush_is_left_out_from_its_first_part_among_the_restored_groups():
    archives, flush = cluster(100, 100, 100), sent("FLUSHALL", 5, 50_000)
    log = Log(flush, flush_parts={1: flush, 2: sent("FLUSHALL", 7, 45_000), 3: sent("FLUSHALL", 3, 40_000)})
    by_command = RestoreTarget(command=CommandPattern("FLUSHALL", [b"FLUSHALL"]))
    first_part = ({3: Moment(2)}, Moment.at(39_999))
    assert cut(archives, before(5, 1), log) == first_part
    assert cut(archives, by_command, log, found_in(archives, 1, flush)) == first_part
    assert cut(archives, before(5, 1)._replace(group=1), log) == ({1: Moment(4)}, Moment.at(49_999))
    assert cut(archives, RestoreTarget(Moment(5, group=1)), log)[1] == Moment.at(50_000)


def test_a_transaction_is_left_out_from_its_commit_record_unless_the_cut_is_earlier():
    archives = cluster(100, 100)
    transaction = found_in(archives, 2, sent("DEL", 8, 45_000))
    assert cut(archives, before(5, 1), Log(transaction=transaction)) == ({2: Moment(7)}, Moment.at(44_999))
    log = Log(sent("FLUSHALL", 5, 50_000), flush_parts={2: sent("FLUSHALL", 3, 40_000)}, transaction=transaction)
    assert cut(archives, before(5, 1), log) == ({2: Moment(2)}, Moment.at(39_999))


@pytest.mark.parametrize(
    ("target", "groups"),
    [
        (RestoreTarget(), []),
        (RestoreTarget(command=DEL), [1, 2]),
        (RestoreTarget(command=DEL, group=2), [2]),
        (RestoreTarget(Moment(date_ms=50)), []),
        (RestoreTarget(Moment(date_ms=150)), [1]),
        (RestoreTarget(Moment(date_ms=1001)), []),
    ],
)
def test_only_archives_that_may_lack_entries_of_the_past_are_awaited(target, groups):
    bound = find_bound(cluster(100, 200), target, None)
    assert [archive.group for archive in awaited_for_bound(target, bound, now_ms=1000)] == groups


def test_archives_that_end_before_the_found_command_are_awaited():
    archives = cluster(100, 149, 200)
    bound = find_bound(archives, RestoreTarget(command=DEL), None)
    assert awaited_for_command(bound, found_in(archives, 2, sent("DEL", 10, 150_500))) == [archives.first]


def test_the_groups_get_a_common_end_only_if_a_transaction_lies_between_their_ends():
    archives = cluster(200, 100)
    assert plan_end(archives, [1, 2], Log(last_transaction_us=100_999)) is None
    end = plan_end(archives, [1, 2], Log(last_transaction_us=101_000))
    assert (end.shortest.group, end.lost_ms) == (2, 100)
    assert [each.moment for each in end.plan.exact.values()] == [Moment(date_ms=100)] * 2


@pytest.mark.parametrize(("in_transactions", "shortest"), [([1, 2], 2), ([1, 2, 3], 3)])
def test_a_stale_archive_counts_only_if_its_group_takes_part_in_transactions(in_transactions, shortest):
    now_ms = 2 * BEHIND_MS_MAX
    end = plan_end(cluster(now_ms, now_ms - 5, 100), in_transactions, Log(last_transaction_us=1000 * now_ms))
    assert end.shortest.group == shortest

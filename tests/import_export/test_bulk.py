"""Bulk commands give the same data and the same report as one command for each key."""

import struct
from contextlib import nullcontext

import pytest
import trio

from raftkv.errors import CommandError
from raftkv.import_export import bulk
from raftkv.import_export.carrier import STATE_KEY, UNANSWERED, SpansShards
from raftkv.import_export.importing import import_rdb_files
from raftkv.import_export.layout import Layout
from raftkv.import_export.loading import EXISTS, KEPT
from raftkv.import_export.rdb_file import RdbFile, Run
from tests.faults.topology import check_out
from tests.import_export.files import key, rdb, store
from tests.integration.cluster import Cluster
from tests.redis_machine.rdb.made import payload, string, strings
from tests.support.carrier import MachineCarrier, load
from tests.support.releases import LAST_RELEASE

LATE_MS = 9_999_999_999_999
COUNT = 12
BULK_COMMANDS = {b"MSET", b"MSETNX", b"EVAL"}
NAMES = [b"%b %d" % (kind, number) for kind in (b"string", b"dated", b"set") for number in range(COUNT)]
EXISTING = [b"string 3", b"dated 0", b"set 11"]


def records(database):
    yield b"\xfe%c" % database
    for number in range(COUNT):
        deadline, text = b"\xfc" + struct.pack("<q", LATE_MS + number), b"'%d\0%d" % (database, number)
        yield key(b"string %d" % number, payload(0, string(text * number * 3)))
        yield deadline + key(b"dated %d" % number, payload(0, string(text)))
        yield deadline * (number % 2) + key(b"set %d" % number, payload(2, strings(text)))
    yield key(b"damaged", payload(2, strings(b"twice", b"twice")))


@pytest.fixture
def path(tmp_path):
    return store(tmp_path, rdb(10, *records(0), *records(5)))


def imported(carrier, path, replace):
    """Return the data and the report. Only database 5 has keys before."""
    for name in EXISTING:
        carrier.call(5, "SET", name, "old", "PXAT", LATE_MS - 1)
    report = load(carrier, path, replace=replace)
    return [carrier.call(db, read, name) for db in (0, 5) for name in NAMES for read in ("DUMP", "PEXPIRETIME")], report


def imported_singly(path, replace):
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(bulk.KeyBatch, "bulk_command", lambda _: None)
        return imported(MachineCarrier(), path, replace)


def names_of(steps):
    return [step.args[0] for step in steps]


class FaultyCarrier(MachineCarrier):
    """Gives each bulk command this outcome, or raises it."""

    def __init__(self, outcome):
        super().__init__()
        self.outcome, self.attempts = outcome, 0

    async def carry(self, steps):
        if steps[0].args[0] not in BULK_COMMANDS:
            return await super().carry(steps)
        self.attempts += 1
        if isinstance(self.outcome, SpansShards):
            raise self.outcome
        if self.outcome is UNANSWERED:
            await super().carry(steps)
        return [self.outcome]


@pytest.mark.parametrize("replace", [False, True])
def test_a_batch_is_one_command(path, replace):
    carrier = MachineCarrier()
    data, report = imported(carrier, path, replace)
    assert (data, report) == imported_singly(path, replace)
    assert report.samples.get(EXISTS) == (None if replace else EXISTING)
    assert report.losses == {"set that the cluster has refused: ERR Bad data format": 2}
    sent = names_of(step for step in carrier.steps if step.database == 0)
    assert sent == [b"MSET" if replace else b"MSETNX", b"EVAL", b"EVAL", b"RESTORE"]


@pytest.mark.parametrize("replace", [False, True])
@pytest.mark.parametrize("refusal", [CommandError("NOPERM"), SpansShards("sharded")], ids=str)
def test_a_refused_bulk_command_is_not_tried_again(path, replace, refusal, monkeypatch):
    expected, carrier = imported_singly(path, replace), FaultyCarrier(refusal)
    monkeypatch.setattr(bulk, "BATCH_COMMANDS_MAX", COUNT - 1)
    assert imported(carrier, path, replace)[0] == expected[0]
    assert carrier.attempts == 2


@pytest.mark.parametrize("replace", [False, True])
def test_a_lost_reply_loses_no_key(path, replace):
    """MSETNX stores nothing if one key exists, and only its reply says so."""
    data, report = imported(FaultyCarrier(UNANSWERED), path, replace)
    expected_data, expected_report = imported_singly(path, replace)
    assert (data, report.skipped) == (expected_data, expected_report.losses)


@pytest.mark.parametrize(
    ("cluster", "replace", "used"),
    [
        ({"layout": Layout(sharded=frozenset({0, 5}))}, False, set()),
        ({"layout": Layout(sharded=frozenset({0, 5}))}, True, {b"MSET"}),
        ({"stream": b"changes"}, True, set()),
        ({"settings": {b"script-steps-max": b"1000"}}, False, {b"MSETNX"}),
        ({"settings": {b"client-query-buffer-limit": b"65536"}}, False, set()),
    ],
)
def test_clusters_that_get_single_commands(path, cluster, replace, used):
    carrier = MachineCarrier()
    vars(carrier).update(cluster)
    assert imported(carrier, path, replace) == imported_singly(path, replace)
    assert BULK_COMMANDS.intersection(names_of(carrier.steps)) == used


@pytest.mark.parametrize("replace", [False, True])
@pytest.mark.parametrize("end", [b"", b"\0\1k\x3fcut off"], ids=["whole", "damaged"])
def test_runs_of_strings_are_read_like_single_keys(tmp_path, monkeypatch, replace, end):
    values = [*(string(b"x" * size) for size in (0, 63, 64, 9000, 1, 16384)), b"\xc1\0\xff", b"\xc3\2\1\0x"]
    run = [key(name, payload(0, value)) for name, value in zip(NAMES, values * 3, strict=False)]
    run[2:2] = [key(STATE_KEY, payload(0, string(b"reserved")))]
    run[10:10] = [b"\xfc" + struct.pack("<q", LATE_MS)]
    path = store(tmp_path, rdb(10, *run, b"\xfe\5", *run, end))
    found = imported(MachineCarrier(), path, replace)
    monkeypatch.setattr(RdbFile, "take_run", lambda *_: Run([], [], {}, 0))
    assert found == imported_singly(path, replace)


def check_import_into(member, path):
    def progress(*_):
        return nullcontext(lambda _: None)

    with member.client() as client, RdbFile(path) as file:
        for name in EXISTING:
            client("SET", name, "old")
        report = trio.run(import_rdb_files, [file], f":{member.port}", "", False, progress)
        assert report.loaded == {"string": 4 * COUNT - 2, "set": 2 * COUNT - 1}
        assert report.samples.pop(KEPT) == EXISTING
        assert list(report.samples.values()) == [[b"damaged"]]
        assert client("MGET", *EXISTING) == [b"old"] * len(EXISTING)
        assert (client("DBSIZE"), client("SMEMBERS", "set 1")) == (len(NAMES), [b"'0\x001"])
        assert client("TTL", "dated 1") > 0


@pytest.mark.long
@pytest.mark.processes
@pytest.mark.parametrize("rules", [["+@all"], ["-msetnx", "-eval"], ["-config|get"]], ids=" ".join)
def test_a_user_needs_no_permission_for_bulk_commands(tmp_path, path, rules):
    with Cluster(tmp_path, 1) as cluster, cluster.wait_leader().client() as client:
        client("ACL", "SETUSER", "default", *rules)
        check_import_into(cluster.wait_leader(), path)
        assert ("cmdstat_eval:calls=4," in str(client("INFO", "commandstats"))) == (rules == ["+@all"])


@pytest.mark.long
@pytest.mark.deep
@pytest.mark.processes
def test_members_of_the_last_release(tmp_path, path):
    cluster = Cluster(tmp_path, 1)
    cluster.members[1].checkout = check_out(LAST_RELEASE)
    with cluster:
        check_import_into(cluster.wait_leader(), path)

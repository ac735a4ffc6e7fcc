"""The stream of changes inside the machine. `tests/frontend/test_change_stream.py` has the view of clients, and
`test_members_agree.py` compares members that record random commands.

`python -m tests.redis_machine.test_change_stream COUNT SEED` compares more sequences with notifications.
"""

import sys

import pytest
from hypothesis import HealthCheck, Phase, given, seed, settings

from raftkv.commands.replies import OK, Error
from raftkv.machine.eviction import EvictionSettings
from raftkv.machine.interface import DEFERRED, changes_of
from raftkv.machine.internal_commands import configure_command, evict_command, exec_command, watch_command
from raftkv.redis import notifications
from raftkv.redis.change_stream import WHOLE_DATABASES
from raftkv.redis.engine import database
from raftkv.redis.engine.limits import ENTRY_COST_MAX
from raftkv.redis.machine import RedisMachine
from raftkv.redis.registry import BUILT_IN
from tests.redis_machine.casework import START_MS, MachineClient, context
from tests.redis_machine.differential import sequences
from tests.redis_machine.words import Argv

TURN_ON = configure_command({"notify_stream": b"changes *"})


@pytest.fixture
def client() -> MachineClient:
    return recording()


def recording() -> MachineClient:
    client = MachineClient()
    assert client.call(*TURN_ON) == OK
    return client


def recorded(machine: RedisMachine) -> list[bytes]:
    entries = MachineClient(machine).call(b"XRANGE", b"changes", b"-", b"+")
    return [b" ".join(fields[1:6:2]) for _, fields in entries]


def restored(slices: list[bytes]) -> RedisMachine:
    machine = RedisMachine()
    machine.restore(iter(slices))
    return machine


def compare_with_notifications(most: int, seed_number: int = 1) -> int:
    """One machine records random commands, and another one publishes them. Return the number of events."""
    count = 0

    @seed(seed_number)
    @settings(
        max_examples=most,
        deadline=None,
        phases=[Phase.generate],
        database=None,
        suppress_health_check=list(HealthCheck),
    )
    @given(sequence=sequences)
    def play(sequence: list[tuple[int, Argv]]) -> None:
        nonlocal count
        recorder, publisher, heard = recording().machine, RedisMachine(), []
        recorder.keyspace.meter.on_raised = lambda _work, error: pytest.fail(repr(error))
        changes_of(publisher).report_events("EA", lambda _channel, _message: None)
        for index, (number, argv) in enumerate(sequence, 2):
            for machine in (recorder, publisher):
                entry = context(index, START_MS + 1000 * index, {0: number})
                machine.handle_write(entry, [argv])
                assert not entry.exceptions
            for channel, key, _ in entry.published:
                if channel.startswith(b"__keyevent@"):
                    number_text, event = channel.removeprefix(b"__keyevent@").split(b"__:")
                    heard.append(b" ".join([event, key, number_text]))
        assert [each for each in recorded(recorder) if each.split()[0].decode() not in WHOLE_DATABASES] == heard
        count += len(heard)

    play()
    return count


@pytest.mark.long
def test_the_stream_has_the_events_of_notifications() -> None:
    assert compare_with_notifications(20) > 100


def test_commands_behind_the_setting_are_deferred() -> None:
    machine = RedisMachine()
    assert machine.handle_write(context(1), [[b"SET", b"a", b"1"], TURN_ON, [b"SET", b"b", b"1"]]) == [OK, OK, DEFERRED]
    turn_off = configure_command({"notify_stream": b""})
    commands = [[b"SET", b"b", b"1"], evict_command({0: [b"a"]}, only_expiring=False), turn_off, [b"DEL", b"b"]]
    assert machine.handle_write(context(2), commands) == [OK, 1, OK, 1]
    assert recorded(machine) == [b"set b 0", b"evicted a 0"]


def test_version_10_knows_no_such_setting() -> None:
    machine, entry = RedisMachine(), context(1)
    entry.version = 10
    commands = [TURN_ON, configure_command({"notify_stream_max_len": 5})]
    assert machine.handle_write(entry, commands) == [Error("ERR no such settings")] * 2
    assert b"notify-stream" not in b"".join(machine.snapshot())


def test_the_setting_is_in_snapshots_and_digests(client: MachineClient) -> None:
    plain = MachineClient()
    plain.advance(0)
    assert sum(client.machine.digests()) != sum(plain.machine.digests())
    assert client.machine.state_hash() != plain.machine.state_hash()
    copy = MachineClient(restored(list(client.machine.snapshot())))
    assert sum(copy.machine.digests()) == sum(client.machine.digests())
    copy.call(b"SET", b"a", b"1")
    assert recorded(copy.machine) == [b"set a 0"]
    copy.machine.restore(plain.machine.snapshot())
    copy.call(b"SET", b"a", b"1")
    assert recorded(copy.machine) == []


@pytest.mark.parametrize("command", [[b"FLUSHALL"], [b"SWAPDB", b"0", b"1"]])
def test_a_running_snapshot_keeps_the_old_stream(client: MachineClient, command: Argv) -> None:
    client.call(b"SET", b"a", b"1")
    before, slices = client.machine.state_hash(), client.machine.snapshot()
    first = next(slices)
    client.call(*command)
    client.call(b"SET", b"b", b"1")
    assert restored([first, *slices]).state_hash() == before


def test_keys_that_are_removed_late_are_recorded_once(client: MachineClient, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(database, "SWEEP_KEYS_MAX", 1)
    for key in (b"a", b"b", b"c", b"d"):
        client.call(b"PSETEX", key, b"5", b"1")
    client.machine.handle_write(context(9, START_MS + 5), [[b"INCR", b"d"], watch_command([b"c"])])
    assert recorded(client.machine)[8:] == [b"expired a 0", b"expired d 0", b"incrby d 0", b"expired c 0"]


def test_the_stream_is_not_evicted(client: MachineClient) -> None:
    evictor = client.machine.evictor
    evictor.follow_settings(EvictionSettings("allkeys-lru"))
    client.call(b"MSET", b"a", b"1", b"b", b"1")
    for _ in range(2):
        assert client.call(*evictor.choose(1).argv) == 1
    assert evictor.choose(1) is None
    assert client.call(*evict_command({0: [b"changes"]}, only_expiring=False)) == 0
    assert sorted(recorded(client.machine)) == [b"evicted a 0", b"evicted b 0", b"set a 0", b"set b 0"]


def test_entries_count_as_work(client: MachineClient) -> None:
    long_key = b"k" * (256 * ENTRY_COST_MAX // 8)
    replies = client.machine.handle_write(context(2), [[b"INCR", long_key]] * 6)
    assert replies == [1, 2, 3, 4, DEFERRED, DEFERRED]


def test_entries_do_not_cut_a_transaction(client: MachineClient) -> None:
    client.call(*configure_command({"notify_stream": b"changes" + b" x*" * 32}))
    transaction = exec_command([[b"INCR", b"k" * 20_000_000], [b"SUNIONSTORE", b"a", b"b"]], {}, [])
    assert client.machine.handle_write(context(9), [transaction, [b"INCR", b"a"]]) == [[1, 0], DEFERRED]


def test_a_script_ends_when_its_entries_are_too_much_work(client: MachineClient) -> None:
    client.call(*configure_command({"notify_stream": b"changes" + b" x*" * 32, "script_steps_max": 10**6}))
    reply = client.call(b"EVAL", b"while true do redis.call('INCR', ARGV[1]) end", b"0", b"k" * 1_000_000)
    assert "was ended" in reply.text


def test_a_change_whose_event_has_no_name_is_not_lost(client: MachineClient, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(notifications.events_in(BUILT_IN), "incr", lambda _argv, _changes: 1 // 0)
    assert client.call(b"INCR", b"a") == 1
    assert recorded(client.machine) == [b"incr a 0"]


if __name__ == "__main__":
    print(f"the same {compare_with_notifications(int(sys.argv[1]), int(sys.argv[2]))} events")

"""When member 1 stops, because the others name another process. `tests/integration/test_replaced_process.py` has whole
members."""

import pytest

from raftkv.datadir import token
from raftkv.datadir.data_directory import QUARANTINE
from raftkv.errors import StateDiffers
from raftkv.runtime.peers import second_processes
from raftkv.runtime.peers.failures import failure_of
from raftkv.runtime.peers.second_processes import SecondProcess, SecondProcesses, duplicate_of, replaced
from raftkv.storage.directory import IDENTITY
from raftkv.storage.files import Files
from raftkv.wire.peer import HelloReply
from tests.raft.alone import Alone


def process(tmp_path, *, count=3, was_linked=True):
    it = SecondProcesses(Alone(count=count).node, {}, str(tmp_path))
    for peer in range(2, count + 1) if was_linked else ():
        it.on_linked(HelloReply(True, "", peer, 0, ""))
    return it


def stops(it, peer, reason=duplicate_of):
    with pytest.raises((SecondProcess, StateDiffers)) as raised:
        it.check_reply(HelloReply(False, reason(1), peer, 0, ""))
    it.on_dial_failed(peer, raised.value)
    return raised.type is StateDiffers


@pytest.mark.parametrize(("reason", "was_linked"), [(duplicate_of, True), (replaced, False)])
def test_it_stops_for_good_as_soon_as_a_quorum_knows_a_newer_one(tmp_path, reason, was_linked):
    it = process(tmp_path, was_linked=was_linked)
    assert [stops(it, peer, reason) for peer in (2, 2, 3)] == [False, False, True]
    assert "is outdated" in (tmp_path / QUARANTINE).read_text()


@pytest.mark.parametrize(("count", "was_linked"), [(3, False), (2, True)], ids=["it is new", "the majority needs it"])
def test_otherwise_it_waits_for_the_other_process_to_go(tmp_path, monkeypatch, count, was_linked):
    it = process(tmp_path, count=count, was_linked=was_linked)
    assert not any(stops(it, peer) for peer in range(2, count + 1))
    monkeypatch.setattr(second_processes, "DUPLICATE_S", 0)
    assert stops(it, 2)


def test_the_refusal_of_a_member_that_has_gone_since_does_not_count(tmp_path):
    it = process(tmp_path)
    assert not stops(it, 2)
    it.on_dial_failed(2, ConnectionRefusedError())
    assert not stops(it, 3)


def test_the_status_gets_a_next_step():
    assert "process that runs with old data of member 1" in failure_of(2, SecondProcess("refused", 1)).next_step


def test_a_token_lasts_as_long_as_the_log(tmp_path):
    def start(new):
        token.remove_if_log_is_lost(Files(), str(tmp_path))
        (tmp_path / IDENTITY).touch()
        return token.load_or_store(Files(), str(tmp_path), new)

    assert [start(1), start(2)] == [1, 1]
    (tmp_path / IDENTITY).unlink()
    assert start(3) == 3
    (tmp_path / token.FILE).write_text("damaged")
    assert [start(4), start(5)] == [4, 4]

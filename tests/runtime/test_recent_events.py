"""Which events of the log the dashboard gets."""

import re
from pathlib import Path

import pytest

import raftkv
from raftkv.runtime.reporting.logs import MemberLogger, library_log
from raftkv.runtime.reporting.recent_events import KEPT_MAX, SENTENCES


def texts(log: MemberLogger) -> list[str]:
    return sorted(event.text for event in log.recent.all())


def test_a_term_and_a_lost_connection_are_told_once() -> None:
    log = library_log(1)
    log.info("peer_connected", peer=2)
    for role, leader in (("candidate", None), ("follower", 2), ("pre-candidate", None), ("follower", 2)):
        log.info("role", role=role, term=3, leader=leader)
    log.warning("peer_disconnected", peer=2, reason="<b>text of others</b>")
    log.info("peer_connected", peer=2)
    log.warning("file_exposed", reason="/etc/secret")
    assert texts(log) == [
        "Member 2 is connected again",
        "Member 2 leads in term 3",
        "The connection to member 2 is lost",
    ]


def test_frequent_events_do_not_push_out_rare_ones() -> None:
    log = library_log(1)
    log.info("voters_changed", voters=[1, 4])
    for _ in range(100):
        log.info("snapshot_taken")
        log.info("flushed", command="FLUSHDB")
    flushes = ["A client of member 1 sent FLUSHDB"] * KEPT_MAX
    assert texts(log) == [*flushes, "Member 1 took a snapshot", "The voters are 1, 4"]


@pytest.mark.long
def test_each_sentence_belongs_to_an_event_with_its_fields() -> None:
    """A missing field would raise in the middle of the member's work."""
    source = "".join(path.read_text("utf-8") for path in Path(raftkv.__file__).parent.rglob("*.py"))
    for name, sentence in SENTENCES.items():
        calls = re.findall(rf'(?:info|warning|error|say)\(\s*"{name}"(.*)', source)
        assert calls, name
        for field in set(re.findall(r"{(\w+)}", sentence)) - {"member"}:
            assert all(f"{field}=" in call for call in calls), (name, field)


def test_a_move_names_its_prefix() -> None:
    log = library_log(1)
    log.info("move_started", db=0, prefix="{q}:", source=1, target=2)
    assert texts(log) == ["Database 0 (prefix '{q}:') starts to move from shard 1 to shard 2"]

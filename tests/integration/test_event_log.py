"""Streams on real members: every event is handled, although the leader dies, and the documentation is right."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from tests.integration.cluster import Cluster, Member
from tests.integration.event_log import account_for
from tests.integration.jobs import KillOnce

pytestmark = [pytest.mark.processes]


def test_every_event_is_handled_when_the_leader_dies(cluster: Cluster, leader: Member) -> None:
    kill_once = KillOnce(cluster, leader)
    account = account_for(cluster, 6000, kill_once, consumers=6)
    assert kill_once.killed
    assert account.acknowledged  # only what was on its way at the kill is uncertain
    assert account.acknowledged + account.uncertain == 6000


def test_the_program_of_the_documentation_works(cluster: Cluster, capsys: pytest.CaptureFixture[str]) -> None:
    [program] = re.findall(r"```python\n(.*?)```", Path("docs/guides/event-log.md").read_text("utf-8"), re.DOTALL)
    exec(program.replace("7001", str(next(iter(cluster)).port)), {})
    assert capsys.readouterr().out == "send a bill for: book\nsend a bill for: lamp\n"

"""Every lasting condition that a member logs as an error has a health problem, and every problem has an alert."""

import logging
import re
from pathlib import Path

import pytest

from raftkv.frontend.health_watch import own_report
from raftkv.health.problems import KINDS, assess
from raftkv.runtime.reporting.logs import RESOLVED_BY

ROOT = Path(__file__).parents[2]

PROBLEM_OF = {
    "archive_failed": "archive_failing",
    "archive_has_gap": "archive_gap",
    "data_differs": "history_differs",
    "effect_failed": "effect_stuck",
    "log_not_repaired": "log_damaged",
    "redis_file_failed": "member_down",  # only a member that stops logs it
    "scrub_found_damage": "disk_damaged",
    "state_differs": "diverged",
    **dict.fromkeys(("dies_at_entry", "entry_stuck", "cluster_down", "handshake_failed"), "member_down"),
    **dict.fromkeys(("stopped", "stopping", "stop_forced", "not_available", "wrong_setting"), "member_down"),
}
"""Log event -> its problem, if that has another name."""

MOMENTARY = {
    *("client_failed", "effect_given_up", "http_failed", "machine_raised", "member_failed"),
    *("read_interrupted", "write_interrupted"),
}
"""One request, effect or incarnation has failed, and the next one may succeed."""


def test_each_logged_error_is_a_problem_or_momentary():
    sources = "".join(path.read_text("utf-8") for path in (ROOT / "raftkv").rglob("*.py"))
    events = set(re.findall(r'\.(?:error|critical|exception)\(\s*"([a-z_]+)"', sources))
    assert MOMENTARY | PROBLEM_OF.keys() <= events
    assert {PROBLEM_OF.get(event, event) for event in events - MOMENTARY} - KINDS.keys() == set()


@pytest.mark.parametrize("kind", sorted(KINDS.keys() - {"unchecked"}))
def test_the_manual_names_an_alert_for_each_problem(kind):
    manual = (ROOT / "docs/operations/monitoring.md").read_text("utf-8")
    alerts = re.findall(rf"^\| [^|]*`{kind}`.*`(Raftkv\w+)`", manual, re.MULTILINE)
    assert alerts
    assert f"alert: {alerts[0]}\n" in (ROOT / "deploy/helm/alerts.yml").read_text("utf-8")


@pytest.mark.parametrize(("error", "resolution"), RESOLVED_BY.items())
def test_an_error_is_a_problem_until_it_is_resolved(make_cluster, error, resolution):
    frontend = make_cluster().frontend
    for event, expected in ((error, [error]), ("other", [error]), (resolution, [])):
        frontend.log.log(logging.INFO, event)
        assert [problem.kind for problem in assess([own_report(frontend)]).problems] == expected

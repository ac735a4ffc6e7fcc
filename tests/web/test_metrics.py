"""Alerts and board in deploy/ ask for metrics that a cluster really has, and a healthy cluster has no alerts."""

import json
import re
import subprocess
from collections.abc import Callable
from pathlib import Path

import pytest
import yaml

from raftkv.client.running_script import RunningScript
from raftkv.commands.replies import OK
from raftkv.frontend.handlers.info import fields_of
from raftkv.frontend.health_watch import own_report
from raftkv.health.problems import KINDS
from raftkv.storage.disk_space import DiskSpace
from raftkv.web.metrics import metrics_during, metrics_of
from raftkv.wire.peer import BackupOffer
from tests.support.certificates import CertificateAuthority
from tests.support.cluster import Cluster

DEPLOY = Path(__file__).parents[2] / "deploy"
ALERTS = DEPLOY / "prometheus" / "alerts.yml"
ALERTS_TEST = DEPLOY / "prometheus" / "alerts_test.yml"
ALERT_NAMES = re.findall(r"alert: (\w+)", ALERTS.read_text())


@pytest.fixture
def cluster(make_cluster: Callable[..., Cluster], tmp_path: Path) -> Cluster:
    """Three members, which have certificates. The clients are connected to the leader."""
    cluster = make_cluster(voters=3, **CertificateAuthority(tmp_path).flags("optional"))
    cluster.frontend.disk_watch.found = DiskSpace(free=50 << 30, reserve=256 << 20, total=100 << 30)
    client = cluster.connect()
    assert client.ask("set a 1") == OK
    client.ask("nonsense")
    return cluster


def samples_of(cluster: Cluster, member: int = 1) -> dict[str, str]:
    """Return each series in a member's /metrics with its value, such as `raftkv_keys{db="db0"}` and `1`."""
    lines = (line for line in metrics_of(cluster.open(member)._frontend).splitlines() if not line.startswith("#"))
    return dict(line.rsplit(" ", 1) for line in lines)


def labels_in(series: str) -> tuple[str, frozenset[str]]:
    """Return the name of a series, and the names of its labels. Prometheus adds the labels job and instance."""
    name, _, labels = series.partition("{")
    return name, frozenset(re.findall(r'(\w+)="', labels)) - {"job", "instance"}


def begin_move_to_a_dead_group(cluster: Cluster) -> None:
    cluster.cut_off.add(4)
    cluster.connect().send(b"RAFT.GROUP MOVE 3 2".split())
    for member in (1, 2, 3):
        cluster.replicas[member].on_link_down(4)
    cluster.advance(100)


def leave_a_lock(cluster: Cluster) -> None:
    """Group 2 locks the key a for a transaction, and is cut off before it hears the decision."""
    assert cluster.connect().ask("RAFT.GROUP MOVE 0 2 SLOTS 8192 16383") == OK
    deliver = cluster.deliver

    def deliver_until_locked(sender, sends) -> None:
        if cluster.replicas[4].groups.locks().transactions:
            cluster.cut_off.add(4)
        deliver(sender, sends)

    cluster.deliver = deliver_until_locked
    cluster.connect().send(b"MSET a 1 b 2".split())
    cluster.advance(20)
    del cluster.deliver


def all_series(cluster: Cluster) -> set[str]:
    """Also those that only trouble brings, first with one group, and then with two."""
    cluster.replicas[1].consistency.check.alarms = {3: 2}
    cluster.replicas[1].backups.offer(BackupOffer())
    alone = samples_of(cluster)
    cluster.add_group(2, [4])
    leave_a_lock(cluster)
    begin_move_to_a_dead_group(cluster)
    cluster.frontend.reports.problems = cluster.frontend.reports.assess(own_report(cluster.frontend)).problems
    busy = metrics_during(cluster.frontend, RunningScript(1, 1, "sha", 9, 7000, 1)).splitlines()
    during_script = (line.rpartition(" ")[0] for line in busy if not line.startswith("#"))
    return {*alone, *samples_of(cluster), *samples_of(cluster, 4), *during_script}


def test_metrics_and_info_name_groups_only_if_there_are_several(cluster: Cluster) -> None:
    assert "group" not in metrics_of(cluster.frontend)
    assert "raft_group" not in fields_of(cluster.frontend, "raft")
    assert "lock_age" not in f"{fields_of(cluster.frontend, 'raft')} {cluster.connect().ask('RAFT.STATUS')}"
    cluster.add_group(2, [4])
    cluster.connect().send(b"RAFT.GROUP MOVE 1 2".split())
    cluster.advance(500)
    assert fields_of(cluster.frontend, "raft")["raft_group"] == 1
    samples, leader = samples_of(cluster), 'raftkv_other_group_has_leader{group="1",other_group="2"}'
    assert [series for series in samples if '{group="1"' not in series] == []
    assert [db for db in range(3) if f'raftkv_database_owned{{group="1",db="db{db}"}}' in samples] == [0, 2]
    assert samples[leader] == "1"
    assert not [series for series in samples if "moving" in series]
    begin_move_to_a_dead_group(cluster)
    samples = samples_of(cluster)
    assert (samples[leader], samples['raftkv_database_moving{group="1",db="db3",from="1",to="2"}']) == ("0", "1")


def test_metrics_have_the_slots_of_the_own_group_and_the_progress_of_a_move(cluster: Cluster) -> None:
    cluster.add_group(2, [4])
    cluster.connect().send(b"RAFT.GROUP MOVE 0 2 SLOTS 0 99".split())
    cluster.advance(500)
    cluster.connect().pipeline("SELECT 3", "MSET a 1 b 2")
    begin_move_to_a_dead_group(cluster)
    samples, move = samples_of(cluster), '{group="1",db="db3",from="1",to="2"}'
    assert samples['raftkv_database_slots{group="1",db="db0"}'] == "16284"
    assert 'raftkv_database_owned{group="1",db="db0"}' not in samples
    figures = [samples[f"raftkv_move_{name}{move}"] for name in ("slots", "slots_moved", "keys", "keys_copied")]
    assert figures == ["16384", "0", "2", "0"]


def test_status_info_and_metrics_show_a_lock_until_it_ends(cluster: Cluster) -> None:
    def shown() -> list[object]:
        names = ("prepared_transactions", "lock_age_ms", "lock_waits_for_group", "lock_requests_waiting")
        client = cluster.connect(resp3=True, at=4)
        status, info = client.ask("RAFT.STATUS"), fields_of(client.connection.frontend, "raft")
        values = [status[name.encode()] for name in names]
        assert [info[f"raft_{name}"] for name in names] == ["" if each is None else each for each in values]
        return values

    cluster.add_group(2, [4])
    leave_a_lock(cluster)
    cluster.kill(4)
    cluster.advance(6000, 50)
    cluster.connect(at=4).send(b"GET a".split())
    cluster.advance(20)
    assert shown() == [1, pytest.approx(6040, abs=50), 1, 1]
    samples = samples_of(cluster, 4)
    assert float(samples['raftkv_lock_age_seconds{group="2",other_group="1"}']) == pytest.approx(6.04, abs=0.05)
    assert (
        samples['raftkv_prepared_transactions{group="2"}'] == samples['raftkv_lock_requests_waiting{group="2"}'] == "1"
    )
    cluster.revive(4)
    assert shown() == [0, 0, None, 0]
    assert not [series for series in samples_of(cluster, 4) if "lock_age" in series]


def test_a_search_for_the_usual_term_finds_the_metric(cluster: Cluster) -> None:
    cluster.add_group(2, [4])
    texts = dict(re.findall(r"(?m)^# HELP raftkv_(\w+) (.+)$", metrics_of(cluster.frontend)))
    terms = {
        "keys_found_total": "hits",
        "keys_expired_total": "TTL",
        "disk_sync_duration_seconds": "fsync",
        "database_slots": "shard",
        "follower_lag_entries": "Replication lag",
        "command_duration_seconds_total": "Elapsed time",
    }
    assert [name for name, term in terms.items() if term not in texts[name]] == []
    assert [name for name, text in texts.items() if re.search(r"\b(groups?|those|these)\b", text.lower())] == []


@pytest.mark.long
def test_promtool_accepts_the_metrics(cluster: Cluster) -> None:
    released_name = "raftkv_tls_certificate_days_left use base unit"
    cluster.add_group(2, [4])
    busy = metrics_during(cluster.frontend, RunningScript(1, 1, "sha", 9, 7000, 1))
    for text in (metrics_of(cluster.frontend), busy):
        done = subprocess.run(["promtool", "check", "metrics"], input=text, capture_output=True, text=True, check=False)
        assert [line for line in done.stderr.splitlines() if not line.startswith(released_name)] == []


def test_each_critical_alert_has_a_description() -> None:
    [group] = yaml.safe_load(ALERTS.read_text())["groups"]
    critical = [rule for rule in group["rules"] if rule["labels"]["severity"] == "critical"]
    assert critical
    assert [rule["alert"] for rule in critical if "description" not in rule["annotations"]] == []


def test_alerts_and_board_ask_for_real_metrics(cluster: Cluster) -> None:
    names = {name for name, _ in map(labels_in, all_series(cluster))}
    queries = re.findall(r"expr: (.+)", ALERTS.read_text())
    board = json.loads((DEPLOY / "grafana" / "raftkv.json").read_text())
    queries += [target["expr"] for panel in board["panels"] for target in panel["targets"]]
    asked = {name for query in queries for name in re.findall(r"\braftkv_\w+", query)}
    assert len(asked) > 20
    assert asked <= names


def test_the_tests_of_the_alerts_have_real_series(cluster: Cluster) -> None:
    real = {labels_in(series) for series in all_series(cluster)}
    tested = {labels_in(series) for series in re.findall(r"series: '(raftkv_.+?)'", ALERTS_TEST.read_text())}
    assert tested
    assert tested <= real


def test_the_manual_names_an_alert_of_the_same_severity_for_each_problem() -> None:
    manual = (DEPLOY.parent / "docs" / "operations" / "monitoring.md").read_text()
    alerts = dict(re.findall(r"^\| `(\w+)` \|.+\| `(Raftkv\w+)`[^|]*\|$", manual, re.MULTILINE))
    severities = dict(re.findall(r"alert: (\w+).+?severity: (\w+)", ALERTS.read_text(), re.DOTALL))
    for kind in KINDS.keys() - {"unchecked"}:
        assert severities[alerts[kind]] == KINDS[kind][0], kind
        expression = re.search(rf"alert: {alerts[kind]}\n.+?labels:", ALERTS.read_text(), re.DOTALL)[0]
        assert kind in expression or "raftkv_problem" not in expression, f"{alerts[kind]} ignores {kind}"
    assert {*re.findall(r'kind="(\w+)"', ALERTS.read_text())} <= KINDS.keys()
    assert [name for name in ALERT_NAMES if f"`{name}`" not in manual] == []


@pytest.mark.parametrize("kind", ["member_down", "no_quorum", "link_broken"])
def test_the_manual_names_an_alert_that_needs_no_failed_scrape_for_a_member_that_is_cut_off(kind: str) -> None:
    manual = (DEPLOY.parent / "docs" / "operations" / "monitoring.md").read_text()
    assert re.search(rf"^\| `{kind}` \|.+`RaftkvMemberUnreachable`", manual, re.MULTILINE)


def test_each_alert_is_seen_to_fire_and_to_stay_quiet() -> None:
    text = ALERTS_TEST.read_text()
    assert ALERT_NAMES
    for name in ALERT_NAMES:
        assert re.search(rf"alertname: {name}\n +exp_alerts:\n", text), f"{name} never fires"
        assert re.search(rf"alertname: {name}}}\n", text), f"{name} is never quiet"


@pytest.mark.long
def test_alerts(cluster: Cluster, tmp_path: Path) -> None:
    """They fire as deploy/prometheus/alerts_test.yml says. With the metrics of a healthy cluster, all stay quiet."""
    samples = {"up": "1"} | samples_of(cluster)
    healthy = {
        "rule_files": [str(ALERTS)],
        "tests": [
            {
                "interval": "1m",
                "input_series": [
                    {"series": _from_prometheus(each, instance), "values": f"{value}x60"}
                    for each, value in samples.items()
                    for instance in "abc"
                ],
                "alert_rule_test": [{"eval_time": "55m", "alertname": name} for name in ALERT_NAMES],
            }
        ],
    }
    (tmp_path / "healthy.yml").write_text(json.dumps(healthy))  # JSON is YAML, too
    command = ["promtool", "test", "rules", str(ALERTS_TEST), str(tmp_path / "healthy.yml")]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


def _from_prometheus(series: str, instance: str) -> str:
    """Return a series with the labels that Prometheus adds."""
    name, _, labels = series.rstrip("}").partition("{")
    return f'{name}{{job="raftkv",instance="{instance}"{"," if labels else ""}{labels}}}'

"""The Helm chart is rendered, and its settings are read as a member reads them. `make test-kubernetes` runs it."""

from __future__ import annotations

import json
import subprocess
import tomllib
from pathlib import Path

import pytest
import yaml

from raftkv import config
from raftkv.settings import AUTO_ID, DEFAULTS
from tests.support.server_programs import helm_program

pytestmark = pytest.mark.long

ROOT = Path(__file__).parent.parent
CHART = ROOT / "deploy" / "helm"


def helm(*argv, **values):
    given = json.dumps({"image": {"repository": "raftkv"}, **values})
    argv = [helm_program(), *argv, CHART, "--namespace", "shop", "--values", "-"]
    return subprocess.run(argv, input=given, capture_output=True, text=True, check=False)


def rendered(**values):
    """Kind -> the first object of this kind."""
    done = helm("template", "db", **values)
    assert done.returncode == 0, done.stderr
    return {each["kind"]: each for each in reversed([*yaml.safe_load_all(done.stdout)]) if each}


def container(**values):
    return rendered(**values)["StatefulSet"]["spec"]["template"]["spec"]["containers"][0]


def settings_of(container):
    variables = {each["name"]: each.get("value", "secret").replace("$(POD)", "db-2") for each in container["env"]}
    return config.load(None, variables, {})


def test_helm_finds_no_fault():
    done = helm("lint", "--strict", alerts=True)
    assert done.returncode == 0, done.stdout


def test_the_chart_has_the_version_of_the_package():
    chart = yaml.safe_load((CHART / "Chart.yaml").read_text())
    version = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["version"]
    assert chart["version"] == chart["appVersion"] == version
    assert f"raftkv:{version}" in (ROOT / "docs" / "kubernetes.md").read_text()


def test_the_default_settings():
    settings = settings_of(container())
    assert (settings.node.id, settings.tls.members) == (AUTO_ID, "required")
    assert settings.peer.advertise == "db-2.db-members.shop.svc:8001"
    assert settings.peer.advertise in settings.cluster.join.split(",")
    assert settings.client.requirepass
    assert settings.raft.stall_ms_max == DEFAULTS.raft.stall_ms_max


def test_scaling_and_rendering_again_restart_no_pod():
    assert container(replicas=5) == container()


@pytest.mark.parametrize(
    ("limit", "half"), [("1Gi", 1 << 29), ("1.5Gi", 3 << 28), ("500M", 250_000_000), (64_000_000_000, 32_000_000_000)]
)
def test_maxmemory_is_half_of_the_limit(limit, half):
    assert settings_of(container(resources={"limits": {"memory": limit}})).redis.memory_bytes_max == half


def test_settings_and_the_archive_are_passed_on():
    given = {"redis.memory_bytes_max": 5_000_000_000, "client.dirty_reads": False, "log.level": "warning"}
    settings = settings_of(container(settings=given, backup={"url": "s3://backups/shop"}))
    assert (settings.redis.memory_bytes_max, settings.client.dirty_reads) == (5_000_000_000, False)
    assert (settings.log.level, settings.backup.directory) == ("warning", "s3://backups/shop")


@pytest.mark.parametrize("given", [{}, {"raft.stall_ms_max": 200_000}])
def test_probes_outlast_a_busy_member(given):
    found = container(settings=given)
    for probe in (found["readinessProbe"], found["livenessProbe"]):
        assert 1000 * probe["failureThreshold"] * probe["timeoutSeconds"] > settings_of(found).raft.stall_ms_max


@pytest.mark.parametrize(
    ("values", "named"),
    [
        ({"image": {"repository": ""}}, "repository"),
        ({"replica": 3}, "replica"),
        ({"replicas": 10}, "replicas"),
        ({"resources": {"limits": {"memory": "1GB"}}}, "memory"),
        ({"backup": {"url": "/backups"}}, "url"),
        ({"settings": {"maxmemory": "1"}}, "maxmemory"),
        ({"settings": {"node.id": 1}}, "the chart sets node.id itself"),
    ],
)
def test_wrong_values_are_refused(values, named):
    done = helm("template", "db", **values)
    assert done.returncode != 0
    assert named in done.stderr


def test_each_alert_looks_only_at_its_own_release():
    assert "PodMonitor" not in rendered()
    assert {"PodMonitor", "PrometheusRule"} & rendered(metrics=True).keys() == {"PodMonitor"}
    [group] = rendered(alerts=True)["PrometheusRule"]["spec"]["groups"]
    [original] = yaml.safe_load((ROOT / "deploy" / "prometheus" / "alerts.yml").read_text())["groups"]
    for rule, written in zip(group["rules"], original["rules"], strict=True):
        assert '{job="shop/db"}' in rule["expr"]
        assert "}{" not in rule["expr"]
        assert rule | {"expr": ""} == written | {"expr": ""}

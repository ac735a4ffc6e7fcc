"""The files in deploy/ fit the program. No container and no systemd runs here: the settings are read as a member reads
them, and the image's entry point runs as a process. `make test-containers` has real containers."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from raftkv import config
from raftkv.addresses import WILDCARD_HOSTS
from raftkv.cli.main import EXIT_INPUT, EXIT_UNAVAILABLE
from raftkv.runtime.joining.peer_addresses import listens_elsewhere
from raftkv.server.clean_stop import DRAIN_MS_MAX
from raftkv.web.loading import READY_EXCEPT_SCRIPT
from raftkv.web.readiness import HEADER
from tests.integration.cluster import Client, free_ports, wait_until
from tests.integration.site import Section

DEPLOY = Path(__file__).parent.parent / "deploy"
IMAGE = dict(re.findall(r"(RAFTKV_\w+)=(\S+)", (DEPLOY / "Dockerfile").read_text()))


def test_members_of_the_compose_file() -> None:
    """Each has valid settings. They are one cluster, and reach each other by the names of their containers."""
    compose = (DEPLOY / "compose.yaml").read_text()
    for name in re.findall(r"export (\w+)=", compose):
        config.load(None, {name: "password"}, {})  # `raftkv` must still work in the shell that has exported it
    text = re.sub(r"\$\{(\w+):\?[^}]*\}", r"\1", compose)
    common, *members = re.split(r"^  (?=raftkv\d:)", text, flags=re.MULTILINE)
    assert len(members) == 3
    assert "restart: unless-stopped" in common, "members must come back after a planned restart of the machine"
    for number, member in enumerate(members, 1):
        variables = IMAGE | dict(re.findall(r"^ +(RAFTKV_\w+): (.+)$", common + member, re.MULTILINE))
        settings = config.load(None, variables, {})
        assert settings.node.id == number
        assert settings.cluster.members[number] == f"raftkv{number}:{settings.peer.port}"
        assert settings.client.address == f"raftkv{number}:{settings.client.port}"
        assert not listens_elsewhere(settings.peer, settings.cluster.members[number])
        assert settings.peer.host in WILDCARD_HOSTS
        assert settings.client.requirepass
        assert settings.peer.secret_file
        grace_s = int(re.findall(r"stop_grace_period: (\d+)s", common)[0])
        assert grace_s * 1000 > DRAIN_MS_MAX + settings.snapshot.stop_timeout_ms
        assert settings.cluster.bootstrap_timeout_ms == 0
        assert f"127.0.0.1:700{number}:{settings.client.port}" in member


@pytest.mark.long
@pytest.mark.processes
def test_the_entry_point_of_the_image(tmp_path: Path) -> None:
    """Without any more settings, a container is a cluster of one member."""
    port, peer_port = free_ports(2)
    own = {"RAFTKV_NODE_DATA_DIR": str(tmp_path / "data"), "RAFTKV_PEER_PORT": str(peer_port)}
    environment = {name: value for name, value in os.environ.items() if not name.startswith("RAFTKV_")}
    command = [sys.executable, "-m", "raftkv", "serve", "--port", str(port)]
    with (tmp_path / "log").open("wb") as log:
        process = subprocess.Popen(command, env=environment | IMAGE | own, stderr=log)
    try:

        def is_set() -> bool:
            try:
                with Client(port) as client:
                    return bool(client("SET", "greeting", "hello") == b"OK")
            except OSError:
                return False

        wait_until("the member serves clients", is_set)
        process.terminate()
        assert process.wait(15) == 0
    finally:
        process.kill()
        process.wait()


UNIT = dict(re.findall(r"^(\w+)=(.*)$", (DEPLOY / "raftkv.service").read_text(), re.MULTILINE))


def test_a_service_of_systemd_waits_for_all_first_members() -> None:
    variables = dict([UNIT["Environment"].split("=")])
    assert config.load(None, variables, {}).cluster.bootstrap_timeout_ms == 0


def test_systemd_starts_a_member_again_if_that_can_help() -> None:
    assert UNIT["Restart"] == "on-failure"
    codes = {int(code) for code in UNIT["RestartPreventExitStatus"].split()}
    assert EXIT_INPUT in codes
    assert EXIT_UNAVAILABLE not in codes
    assert UNIT["ExecReload"] == "/bin/kill -HUP $MAINPID"
    assert UNIT["RestartForceExitStatus"] == "SIGHUP"


def test_a_service_of_systemd_may_write_the_files_of_the_manual() -> None:
    docs = DEPLOY.parent / "docs"
    text = (docs / "operations/production.md").read_text() + (docs / "operations/security.md").read_text()
    files = set(re.findall(r'\b(?:data_dir|users_file|file|directory) = "(/.+?)"', text))
    assert files == {"/var/lib/raftkv", "/etc/raftkv/users.acl", "/var/log/raftkv/audit.log", "/mnt/backups"}
    listed = re.findall(r"^ReadWritePaths=-?(.*)", (DEPLOY / "raftkv.service").read_text(), re.MULTILINE)
    writable = (f"/var/lib/{UNIT['StateDirectory']}", f"/var/log/{UNIT['LogsDirectory']}", *listed)
    assert all(file.startswith(writable) for file in files)
    assert "/mnt/backups" not in listed, "systemd would wait for its NFS server"


def test_the_service_for_each_group_differs_only_in_what_belongs_to_one_member() -> None:
    plain, template = (
        {line for line in (DEPLOY / name).read_text().splitlines() if not line.startswith("#")}
        for name in ("raftkv.service", "raftkv@.service")
    )
    own = {"Description", "ExecStart", "EnvironmentFile", "StateDirectory", "WorkingDirectory", "LogsDirectory"}
    assert {line.partition("=")[0] for line in plain - template} == own
    assert [line for line in template - plain if "%i" not in line] == ["ExecStart=/opt/raftkv/bin/raftkv serve"]
    assert f"Environment={config.FILE_VARIABLE}=/etc/raftkv/group%i.toml" in template, "installations have this file"
    assert "Environment=RAFTKV_CLUSTER_GROUP=%i" in template


@pytest.mark.parametrize("number", [1, 2, 3])
def test_the_example_members_never_bootstrap_without_each_other(number: int) -> None:
    assert config.load(DEPLOY.parent / f"conf/node{number}.toml", {}, {}).cluster.bootstrap_timeout_ms == 0


def test_the_proxy_fits_the_health_check_and_its_own_servers() -> None:
    text = (DEPLOY / "haproxy.cfg").read_text()
    assert f"option httpchk GET {READY_EXCEPT_SCRIPT}\n" in text
    assert f"hdr name {HEADER.lower()} value drain\n" in text
    assert f"nbsrv ge {len(re.findall('(?m)^ +server ', text))} " in text


@pytest.mark.parametrize("title", ["One address", "Sentinel"])
def test_each_client_recipe_enables_tls(title: str) -> None:
    """Or it uses a variable that does. Ruby does not apply rediss:// to the sentinels."""
    signs = "url|rediss://|ssl=true" if title == "One address" else r"leader|: login|TLS|ssl: true|withSsl\(true"
    rows = re.findall(r"(?m)^\| .*`.*", Section(f"guides/applications.md#{title}").text)
    assert rows
    assert [row for row in rows if not re.search(signs, row)] == []

"""The default image, alone and in deploy/compose.yaml."""

import shlex
import sys

import pytest

from tests.containers.engine import (
    MEMBER_IMAGE,
    OLD_RELEASE,
    PASSWORD,
    REAL_REDIS,
    REDIS_IMAGE,
    ROOT,
    build,
    docker,
    run,
)
from tests.support.waiting import wait_until

RAFTKV = f"{shlex.quote(sys.executable)} -m raftkv"


def healthy(container):
    wait_until("the health check passes", container.is_healthy)
    return container


@pytest.mark.parametrize(
    ("options", "port"),
    [("", 7001), ("--user 1000", 7001), ("--read-only --cap-drop ALL", 7001), ("-e RAFTKV_CLIENT_PORT=6379", 6379)],
)
def test_a_member_is_healthy_and_serves_the_host(engine, options, port):
    options += f" -e RAFTKV_CLIENT_REQUIREPASS={PASSWORD}"
    member = healthy(engine.start(f"{options} -p 127.0.0.1::{port} {MEMBER_IMAGE}"))
    assert ask(member.host_port(port), "incr visits") == "1"
    member.stop()


@pytest.mark.parametrize(("options", "reply"), [("", "DENIED"), ("-e RAFTKV_CLIENT_PROTECTED_MODE=false", "PONG")])
def test_without_a_password_the_host_is_refused(engine, options, reply):
    member = healthy(engine.start(f"{options} -p 127.0.0.1::7001 {MEMBER_IMAGE}"))
    assert reply in run("redis-cli", "-p", str(member.host_port(7001)), "ping", check=False)
    member.stop()


@pytest.mark.parametrize(
    "image",
    [
        MEMBER_IMAGE,
        f"-e RAFTKV_PEER_TRUST_NETWORK=true {MEMBER_IMAGE} serve --id auto --join 127.0.0.1:8001",
        REDIS_IMAGE,
    ],
    ids=["default", "auto", "redis"],
)
@pytest.mark.parametrize("path", ["/data", "/data/member"])
def test_the_error_for_roots_directory_names_the_owner_and_the_user(engine, image, path):
    volume = engine.volume()
    engine.as_root(volume, "touch not-empty; chown 0:0 .; chmod 755 ." if path == "/data" else f"mkdir -m 750 {path}")
    member = engine.start(f"--user 1000:1000 -v {volume}:/data {image}")
    assert docker("wait", member.name) != "0"
    assert f"{path} belongs to user 0, but raftkv runs as user 1000" in member.log()
    assert "Traceback" not in member.log()


def test_a_volume_of_a_released_image_opens_in_both_images(engine, tmp_path):
    run("git", "-c", f"safe.directory={ROOT}", "archive", "--output", tmp_path / "old.tar", OLD_RELEASE, cwd=ROOT)
    run("tar", "-xf", "old.tar", cwd=tmp_path)
    old_image = build(OLD_RELEASE, tmp_path)
    for image, port in (MEMBER_IMAGE, 7001), (f"--health-cmd 'redis-cli ping' {REDIS_IMAGE}", 6379):
        volume = engine.volume()
        old = healthy(engine.start(f"-v {volume}:/data {old_image}"))
        old.exec("raftkv call --at :7001 set visits 41")
        old.stop()
        new = healthy(engine.start(f"-v {volume}:/data {image}"))
        assert new.exec(f"raftkv call --at :{port} incr visits").endswith("42")
        new.stop()


def start_all(project):
    project.compose("up --detach --no-build")
    status = "exec raftkv2 raftkv status :7001"
    wait_until("all members are healthy", lambda: "healthy: 3 members" in project.compose(status, check=False), 120)


@pytest.fixture
def three(project):
    project.file.write_text(
        (ROOT / "deploy/compose.yaml").read_text().replace("image: raftkv", f"image: {MEMBER_IMAGE}")
    )
    start_all(project)
    return project


def ask(port, line):
    return run("redis-cli", "-p", str(port), "-a", PASSWORD, *line.split())


def test_the_compose_file_survives_a_kill_a_restart_and_a_lost_volume(three):
    assert ask(7001, "incr visits") == "1"
    three.compose("kill raftkv1")
    wait_until("the others have a leader", lambda: ask(7002, "get visits") == "1")
    assert ask(7002, "incr visits") == "2"
    three.compose("down")
    start_all(three)
    assert ask(7003, "incr visits") == "3"
    three.lose_volume("raftkv1", "data1")
    start_all(three)
    assert ask(7001, "get visits") == "3"


def test_a_new_password_of_the_compose_file_holds_and_so_does_its_rollback(three):
    for password in ("another", PASSWORD):
        three.variables["RAFTKV_CLIENT_REQUIREPASS"] = password
        three.compose("down")
        start_all(three)
        assert run("redis-cli", "-p", "7002", "-a", password, "set", "k", "1") == "OK"


def test_the_host_imports_into_the_compose_file_through_each_port(three, engine):
    redis = engine.start(f"-p 127.0.0.1::6379 {REAL_REDIS} redis-server --requirepass {PASSWORD}")
    wait_until("Redis is ready", redis.is_ready)
    source = redis.host_port(6379)
    for port in 7001, 7002, 7003:
        ask(source, f"set through {port}")
        ask(source, "save")
        docker("cp", f"{redis.name}:/data/dump.rdb", three.file.parent)
        three.shell(f"{RAFTKV} import dump.rdb --replace --at :{port}")
        assert ask(7001, "get through") == str(port)

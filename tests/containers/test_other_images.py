"""The image refuses the passwords and volumes of other images, and the lines that it prints make it start."""

import pytest
import yaml
from redis import AuthenticationError

from tests.containers.engine import PASSWORD, REAL_REDIS, REDIS_IMAGE, docker
from tests.containers.servers import FLAG, ask, count_visit, start
from tests.integration.site import Section

APPEND_ONLY = f"redis-server {FLAG} --appendonly yes"


def refusal(engine, options, command=""):
    """Return the flags and the keys of a Compose service that the error asks for."""
    server = engine.start(f"{options} {REDIS_IMAGE} {command}")
    assert docker("wait", server.name, timeout=60) == "2"
    assert PASSWORD not in server.log()
    lines = [line.strip() for line in server.log().splitlines() if line.startswith("    ")]
    flags = " ".join(line for line in lines if line.startswith("--")).replace("<your password>", PASSWORD)
    return flags, yaml.safe_load("\n".join(line for line in lines if not line.startswith("--")))


def check_data_and_password(server):
    with pytest.raises(AuthenticationError):
        ask(server, "INCR visits", password=None)
    assert ask(server, "INCR visits") == 2
    server.stop()


@pytest.fixture
def volume(engine):
    """It has Redis's files, with one visit."""
    name = engine.volume()
    count_visit(engine, name, APPEND_ONLY, REAL_REDIS)
    return name


def test_the_password_of_redis_stack(engine, volume):
    options = f"-v {volume}:/data -e 'REDIS_ARGS={FLAG}'"
    before = engine.as_root(volume, "find .")
    flags, _ = refusal(engine, options)
    assert engine.as_root(volume, "find .") == before
    check_data_and_password(start(engine, options, flags))
    assert refusal(engine, options)[0] == flags, "the only member stores no password"


def test_a_password_variable_needs_a_password_or_an_empty_one(engine):
    options = f"-e REDIS_PASSWORD={PASSWORD} -v {engine.volume()}:/var/lib/redis"
    assert refusal(engine, options) == (FLAG, None)
    assert ask(start(engine, options, "--requirepass ''"), "INCR visits", password=None) == 1


def test_the_process_list_has_no_password(engine):
    shown = start(engine, "", f"redis-server {FLAG}").exec("sh -c 'tr -d \"\\\\000\" </proc/1/cmdline'")
    assert "--requirepass*" in shown
    assert PASSWORD not in shown


def test_the_volume_of_bitnami_and_the_way_back(engine, volume):
    engine.as_root(volume, "chown -R 1001:0 .; chown 0 .; chmod 775 .")
    options = f"-v {volume}:/bitnami/redis/data -e REDIS_PASSWORD={PASSWORD}"
    flags, service = refusal(engine, options)
    [example] = Section("reference/raftkv-server.md#Other images").blocks
    documented = yaml.safe_load(example.replace("${REDIS_PASSWORD:?}", PASSWORD))["services"]["redis"]
    assert (flags, service["user"]) == (documented["command"], documented["user"])

    options += f" --user {service['user']}"
    check_data_and_password(start(engine, options, flags))
    assert ask(start(engine, options, f"redis-server {flags}", REAL_REDIS), "INCR visits") == 3


def test_files_in_var_lib_redis(engine, volume):
    options = f"-v {volume}:/var/lib/redis"
    flags, service = refusal(engine, options, FLAG)
    assert service is None
    assert ask(start(engine, options, f"{FLAG} --dir /data"), "DBSIZE") == 0
    check_data_and_password(start(engine, options, f"{FLAG} {flags}"))


def test_a_private_directory_first_needs_its_owner(engine, volume):
    engine.as_root(volume, "chown -R 101:102 .; chmod 750 .")
    options = f"-v {volume}:/var/lib/redis/data"
    assert refusal(engine, options, FLAG) == ("", {"user": "101:102"})
    options += " --user 101:102"
    flags, _ = refusal(engine, options, FLAG)
    check_data_and_password(start(engine, options, f"{FLAG} {flags}"))


def test_roots_volume_must_be_mounted_at_data(engine, volume):
    engine.as_root(volume, "chown -R 0:0 .; chmod 755 .")
    _, service = refusal(engine, f"-v {volume}:/bitnami/redis/data", APPEND_ONLY)
    mount = service["volumes"][0].replace("<your volume>", volume)
    check_data_and_password(start(engine, f"-v {mount}", APPEND_ONLY))

"""Follows "Use all cores" in docs/operations/sharding.md, on the set-up of docs/operations/production.md."""

import re
import shutil

import pytest
import redis

from raftkv.portable.resources import container_limit_bytes
from tests.integration.site import OPERATOR, PATIENCE_S, PROXY, ROOT, Section, Site
from tests.support.programs import provide
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.processes, pytest.mark.long, pytest.mark.deep]

PATIENT = {
    "RAFTKV_RAFT_HEARTBEAT_INTERVAL_MS": "500",
    "RAFTKV_RAFT_ELECTION_TIMEOUT_MS_MIN": "3000",
    "RAFTKV_RAFT_ELECTION_TIMEOUT_MS_MAX": "5000",
    "RAFTKV_PEER_HANDSHAKE_TIMEOUT_MS": "20000",
}
"""The twelve members share the few cores of one machine."""


def section(title):
    return Section(f"operations/sharding.md#{title}")


def test_four_shards_on_three_machines(tmp_path):
    provide("haproxy")
    with Site(tmp_path, has_proxy=True) as site:
        site.variables |= PATIENT
        site.set_up()
        start_the_shards(site)
        give_each_application_a_shard(site)
        shard_a_database(site)
        divide_the_memory(site)
        lose_a_disk_and_restart_a_machine(site)


def start_the_shards(site):
    start, wait = section("Start the shards").blocks
    for machine in site.machines:
        site.path(machine, "deploy").mkdir()
        shutil.copy(ROOT / "deploy/raftkv@.service", site.path(machine, "deploy"))
        site.run(start, machine)
    site.repeat(wait, r"(?s)(voter.*){12}")


def give_each_application_a_shard(site):
    move, add_addresses, use = section("Give each application a shard").blocks
    site.repeat(move)
    site.run(add_addresses, PROXY)
    site.repeat(use, "OK")
    url = site.translated(re.search(r"rediss://\S+", use)[0])
    with redis.Redis.from_url(url, ssl_ca_certs=str(site.path(OPERATOR, "ca.pem"))) as client:
        assert client.dbsize() == 1
        assert client.info("server")["tcp_port"] == 7002
    site.repeat("raftkv status 10.0.0.1:7001", "shard 2: database 1\n")


def shard_a_database(site):
    steps = section("Shard a database for cluster clients")
    for machine in site.machines:
        site.edit(machine, "/etc/raftkv/raftkv.toml", r"^\[client]", f"[client]\n{steps.code('routing')}")
        site.run(steps.code("systemctl"), machine)
        wait_until("all have reloaded", lambda m=machine: site.log(m).count("settings_reloaded") == 4, PATIENCE_S)
    spread, use = steps.blocks
    assert site.run(spread).count("4,096 slots") == 4
    names = {"redis": redis}
    exec(site.translated(use).replace("ca.pem", str(site.path(OPERATOR, "ca.pem"))), names)
    with names["client"] as client:
        assert client.get("drill") == b"passed"
        assert all(client.set(f"session:{number}", 1, ex=600) for number in range(20))
        assert {client.get_node_from_key(f"session:{number}").port for number in range(20)} == {7001, 7002, 7003, 7004}


def divide_the_memory(site):
    divide, check = section("Divide the memory").blocks
    code, output = site.attempt(check)
    is_reported = "add up to 200%" in output and re.search("CONFIG SET.*", divide)[0] in output and code == 1
    assert is_reported == (container_limit_bytes() == 0), output
    site.run(divide)
    site.repeat(check, "healthy: 12 members")


def lose_a_disk_and_restart_a_machine(site):
    site.systemctl("stop", 2, "raftkv@3")
    shutil.rmtree(site.path(2, "/var/lib/raftkv-3"))
    site.systemctl("start", 2, "raftkv@3")
    site.repeat(section("Divide the memory").blocks[-1], "healthy: 12 members")
    site.run(section("Operate the shards").code("systemctl restart"), 1)
    site.repeat(section("Divide the memory").blocks[-1], "healthy: 12 members")

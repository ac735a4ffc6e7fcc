"""Shared settings with real members: they survive a change of the leader and a restart of all members, whatever their
values are. Also SIGHUP and lost passwords."""

import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from raftkv.settings import SETTINGS
from tests.frontend.test_every_setting import OF_MACHINE, values_of
from tests.hostile.extremes import PREPARATION
from tests.integration.cluster import Client, Cluster, Member, ReplyError, wait_until
from tests.integration.test_verify import fill
from tests.support.verdicts import wait_verdicts

pytestmark = [pytest.mark.processes, pytest.mark.long]


def reply(client: Client, *argv: object) -> object:
    """Return the reply, or the text of an error."""
    try:
        return client(*(os.fsencode(arg) if isinstance(arg, str) else arg for arg in argv))
    except ReplyError as error:
        return str(error)


def reply_of(member: Member, *argv: object, password: str = "") -> object:
    """The same over a new connection. None if the member does not answer."""
    try:
        with member.client() as client:
            if password:
                client("AUTH", password)
            return reply(client, *argv)
    except OSError:
        return None


def role(member: Member, password: str = "") -> object:
    found = reply_of(member, "ROLE", password=password)
    return found[0] if isinstance(found, list) else None


def followers(cluster: Cluster) -> list[Member]:
    leader = cluster.wait_leader()
    return [member for member in cluster if member is not leader]


def restart_all(cluster: Cluster) -> None:
    for member in cluster:
        member.kill()
    for member in cluster:
        member.start()


def test_maxmemory_holds_after_failover_and_after_a_restart_of_all(tmp_path: Path) -> None:
    with Cluster(tmp_path) as cluster:
        asked, other = followers(cluster)
        assert reply_of(asked, "CONFIG", "SET", "maxmemory", "1mb") == b"OK"
        cluster.wait_leader().kill()
        cluster.wait_leader([asked, other])
        limit = [b"maxmemory", b"1048576"]
        for member in (asked, other):
            wait_until("it has the setting", lambda m=member: reply_of(m, "CONFIG", "GET", "maxmemory") == limit)
        assert str(reply_of(asked, "SET", "a", "1")).startswith("OOM")
        restart_all(cluster)
        leader = cluster.wait_leader()
        assert str(reply_of(leader, "SET", "a", "1")).startswith("OOM")
        assert reply_of(asked, "CONFIG", "SET", "maxmemory", "0") == b"OK"
        # The leader uses the new setting from its next tick on.
        wait_until("writes are taken again", lambda: reply_of(asked, "SET", "a", "1") == b"OK")


def test_members_start_again_with_the_lowest_and_the_highest_values(tmp_path: Path) -> None:
    names = [each.dashed for each in SETTINGS if each.set_for == "cluster" and not each.secret] + OF_MACHINE
    with Cluster(tmp_path) as cluster:
        for place in (0, -2):  # the last value is the default
            with cluster.wait_leader().client(timeout_s=60) as client:
                accepted = [reply(client, "CONFIG", "SET", name, [*values_of(name)][place]) == b"OK" for name in names]
                assert sum(accepted) > len(names) / 2
                assert client("CONFIG", "SET", "maxmemory-policy", "allkeys-lfu") == b"OK"
                fill(client, 40_000)
                client.send_all(PREPARATION)
                for _ in PREPARATION:
                    client.receive()
            restart_all(cluster)
            wait_verdicts(cluster.wait_leader(), {"equal"})
        for member in cluster:
            assert "machine_raised" not in member.log_text()


def test_a_password_holds_from_the_first_moment_after_a_restart(tmp_path: Path) -> None:
    with Cluster(tmp_path) as cluster:
        asked = followers(cluster)[0]
        with asked.client() as stays:
            assert stays("CONFIG", "SET", "requirepass", "hunter2") == b"OK"
            assert stays("PING") == b"PONG"
            for member in cluster:
                wait_until("all ask for it", lambda m=member: str(reply_of(m, "PING")).startswith("NOAUTH"))
        restart_all(cluster)
        for member in cluster:
            first = wait_until("it answers", lambda m=member: reply_of(m, "DIRTYGET", "a"))
            assert str(first).startswith("NOAUTH"), "nobody comes in while the log is being read"
        wait_until("one leads", lambda: any(role(member, "hunter2") == b"master" for member in cluster))
        assert reply_of(asked, "SET", "a", "1", password="hunter2") == b"OK"
        for path in tmp_path.rglob("*"):
            assert not path.is_file() or b"hunter2" not in path.read_bytes(), path


def test_an_operator_who_lost_the_password(tmp_path: Path) -> None:
    with Cluster(tmp_path) as cluster:
        asked = followers(cluster)[0]
        assert reply_of(asked, "CONFIG", "SET", "requirepass", "lost") == b"OK"
        command = [sys.executable, "-m", "raftkv", "password", str(asked.data)]
        done = subprocess.run(command, input=b"found\n", capture_output=True, timeout=60, check=False)
        assert (done.returncode, done.stdout[:5]) == (0, b"Done."), done
        for member in cluster:
            wait_until("the new one counts", lambda m=member: role(m, "found") if is_right(m, "found") else None)
            assert not is_right(member, "lost")


def is_right(member: Member, password: str) -> bool:
    return reply_of(member, "AUTH", password) == b"OK"


def test_sighup_reads_the_file_again_and_ends_nobody(tmp_path: Path) -> None:
    file = tmp_path / "raftkv.toml"
    file.write_text("[client]\nclients_max = 100\n")
    with Cluster(tmp_path, 1, "--config", str(file)) as cluster:
        member = cluster.wait_leader()

        def hang_up(text: str, event: str) -> str:
            """Change the file, send the signal, and return what the member logs."""
            file.write_text(text)
            before = len(member.log_text())
            os.kill(member.pid, signal.SIGHUP)
            return wait_until(
                "it says so", lambda: member.log_text()[before:] if event in member.log_text()[before:] else ""
            )

        hang_up("[client]\nclients_max = 50\nturn_bytes = 2048\n[storage]\nscrub_interval_s = 5\n", "settings_reloaded")
        assert "storage.scrub_interval_s" in member.log_text()
        assert reply_of(member, "CONFIG", "GET", "maxclients") == [b"maxclients", b"50"]
        assert "clients_maxx" in hang_up("[client]\nclients_maxx = 1\n", "settings_not_reloaded")
        assert "whole number" in hang_up("[client]\nclients_max = 0\n", "settings_not_reloaded")
        assert reply_of(member, "CONFIG", "GET", "maxclients") == [b"maxclients", b"50"]
        assert member.terminate() == 0

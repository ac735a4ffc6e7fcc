"""Real clients with TLS, and real members."""

import os
import signal
import subprocess
import threading
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path

import pytest
import redis

from tests.integration.cluster import Cluster, Member, wait_until
from tests.support.certificates import CertificateAuthority, certificate_of

pytestmark = [pytest.mark.processes, pytest.mark.redis]


def flags_of(ca: CertificateAuthority, with_certificate: bool) -> list[str]:
    """The flags of Redis's own tools."""
    own = ["--cert", ca.client_file, "--key", ca.client_file] if with_certificate else []
    return ["--tls", "--cacert", ca.ca_file, *own]


def run(*argv: str) -> str:
    done = subprocess.run(argv, capture_output=True, text=True, timeout=60, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@pytest.mark.long
@pytest.mark.parametrize("with_certificate", [False, True])
def test_tools_of_redis(redirecting: Cluster, ca: CertificateAuthority, with_certificate: bool) -> None:
    flags = flags_of(ca, with_certificate)
    for member in redirecting:
        # -c: a follower sends the client to the leader, which has TLS at the port that clients are told.
        assert run("redis-cli", "-c", "-p", str(member.port), *flags, "set", "a", "1") == "OK\n"
    leader = redirecting.wait_leader()
    run(
        "redis-benchmark", "-p", str(leader.port), *flags, *["-t", "set,get", "-n", "2000", "-c", "20", "-P", "8", "-q"]
    )


def connect(member: Member, ca: CertificateAuthority) -> redis.Redis:
    return redis.Redis(port=member.port, ssl=True, ssl_ca_certs=ca.ca_file, ssl_certfile=ca.client_file)


@pytest.mark.long
def test_every_member_serves_the_tools_and_redis_py_in_a_failover(ca: CertificateAuthority, tmp_path: Path) -> None:
    """With and without a certificate. Their commands wait for the next leader."""
    settings = ca.flags("optional", tls_auth_clients="optional")
    argv = [arg for name, value in settings.items() for arg in (f"--{name.replace('_', '-')}", value)]
    with Cluster(tmp_path, 3, *argv) as cluster, ThreadPoolExecutor() as threads:

        def work(member: Member, with_certificate: bool) -> None:
            flags = ["-p", str(member.port), *flags_of(ca, with_certificate)]
            key = f"{member.id} {with_certificate}"
            own = ca.client_file if with_certificate else None
            with redis.Redis(port=member.port, ssl=True, ssl_ca_certs=ca.ca_file, ssl_certfile=own) as client:
                client.set(key, "1")
                assert run("redis-cli", *flags, "append", key, "2") == "2\n"
                assert client.get(key) == b"12"
            run("redis-benchmark", *flags, "-t", "set,get", "-n", "500", "-c", "5", "-q")

        def work_everywhere(members: list[Member]) -> list[Future[None]]:
            return [threads.submit(work, member, has_one) for member in members for has_one in (False, True)]

        for done in work_everywhere(list(cluster)):
            done.result()
        leader = cluster.wait_leader()
        leader.kill()
        for done in work_everywhere([member for member in cluster if member is not leader]):
            done.result()
        leader.start()
        cluster.wait_linked()
        for done in work_everywhere([leader]):
            done.result()


def test_large_values_and_subscribers(redirecting: Cluster, ca: CertificateAuthority) -> None:
    leader = redirecting.wait_leader()
    with connect(leader, ca) as client, client.pubsub() as subscriber:
        subscriber.subscribe("news")
        value = bytes(range(256)) * 40_000
        client.set("large", value)
        assert client.get("large") == value
        client.publish("news", value)
        messages = [subscriber.get_message(timeout=10) for _ in range(2)]
        assert messages[1] is not None
        assert messages[1]["data"] == value


@pytest.mark.long
def test_certificates_change_under_load(redirecting: Cluster, ca: CertificateAuthority) -> None:
    """Connections stay, new ones see the new certificate, and nobody notices anything else."""
    leader = redirecting.wait_leader()
    stop, failures, counts = threading.Event(), [], []

    def work(number: int) -> None:
        try:
            with connect(leader, ca) as client:
                while not stop.is_set():
                    client.incr(f"load{number}")
                    with connect(leader, ca) as newcomer:
                        newcomer.ping()
                counts.append(int(client.get(f"load{number}") or 0))
        except Exception as error:
            failures.append(error)

    threads = [threading.Thread(target=work, args=(number,)) for number in range(4)]
    for thread in threads:
        thread.start()
    try:
        for name in ("first.example", "second.example", "third.example"):
            ca.issue("member", name)
            os.kill(leader.pid, signal.SIGHUP)
            wait_until("the new certificate is in force", lambda name=name: name in certificate_of(leader.port))
    finally:
        stop.set()
        for thread in threads:
            thread.join()
    assert failures == []
    assert all(counts)


@pytest.mark.long
def test_the_job_of_a_worker_that_has_left_is_put_back(redirecting, ca):
    leader = redirecting.wait_leader()
    with connect(leader, ca) as client:
        worker = client.connection_pool.make_connection()
        worker.connect()
        client.rpush("left", "job")
        leader.pause()
        worker.send_command("BLPOP", "left", 0)
        worker.disconnect()
        leader.resume()
        wait_until("the job is put back", lambda: "element_put_back" in leader.log_text())
        assert client.lpop("left", 2) == [b"job"]

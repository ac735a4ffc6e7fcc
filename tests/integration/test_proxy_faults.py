"""deploy/haproxy.cfg closes connections only at a member that cannot serve them, and keeps a host at one member."""

import socket
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from itertools import count, islice
from pathlib import Path

import pytest
import redis

from tests.faults.topology import PATIENT
from tests.integration.cluster import Client, Cluster
from tests.support.proxy import HOSTS, Proxy
from tests.support.waiting import TIMEOUT_S, wait_until

pytestmark = [pytest.mark.processes, pytest.mark.long]

FALL_S = 5
"""Longer than the proxy needs to mark a member down."""

RECONNECT_S = 0.02
CLOSE_WAIT = "08"


@contextmanager
def proxied(directory, checkout=None):
    """Yield the proxy, when all members are up, and a follower."""
    cluster = Cluster(directory, 3, *PATIENT, partitions=True)
    proxy = Proxy(directory, cluster)
    for member in cluster:
        member.checkout = checkout
    with cluster, proxy:
        proxy.wait_all_up()
        leader = cluster.wait_leader()
        yield proxy, next(member for member in cluster if member is not leader)


class Workers:
    """Clients that pop jobs from a backlog, and push a new one for each. They reconnect after an error."""

    def __init__(self, proxy):
        self._proxy, self._threads, self._ends = proxy, ThreadPoolExecutor(64), threading.Event()
        self._pushed = set(range(100))
        self._numbers = count(len(self._pushed))
        self._popped = {}
        """The future of a worker -> its jobs."""

    def __enter__(self):
        with self._proxy.connect(HOSTS[0]) as client:
            client.lpush("jobs", *self._pushed)
        return self

    def __exit__(self, *_):
        self._ends.set()
        self._threads.shutdown()
        for worker in self._popped:
            worker.result()

    def start(self, hosts):
        for host in hosts:
            jobs = []
            self._popped[self._threads.submit(self._work, host, jobs)] = jobs

    def _work(self, host, jobs):
        while not self._ends.wait(RECONNECT_S):
            with suppress(redis.ConnectionError), self._proxy.connect(host) as client:
                while not self._ends.is_set():
                    client.lpush("jobs", number := next(self._numbers))
                    self._pushed.add(number)
                    jobs.append(int(client.brpop("jobs")[1]))

    def wait_for_jobs(self):
        goals = [(jobs, len(jobs) + 3) for jobs in self._popped.values()]
        wait_until("each worker gets jobs", lambda: all(len(jobs) >= goal for jobs, goal in goals))

    def lost(self):
        with self._proxy.cluster.wait_leader().client(TIMEOUT_S) as client:
            waiting = map(int, client("LRANGE", "jobs", 0, -1))
        lost = self._pushed.difference(waiting, *self._popped.values())
        print(f"{len(self._popped)} workers, {len(self._pushed)} jobs, {len(lost)} lost")
        return lost


def hosts_mostly_at(proxy, member):
    """Ten hosts at this member, and then one at each other."""
    others = [next(proxy.hosts_at(each)) for each in proxy.cluster if each is not member]
    return [*islice(proxy.hosts_at(member), 10), *others]


def fill_disk(member):
    with member.client(TIMEOUT_S) as client:
        client("CONFIG", "SET", "storage-quota-bytes", 1000)


def check_that_a_partition_moves(proxy, member, host, client):
    proxy.cluster.partitions.split([member.id], [each.id for each in proxy.cluster if each is not member])
    proxy.wait_for(member, "DOWN")
    with pytest.raises(redis.ConnectionError):
        client.ping()
    assert proxy.member_of(host) is not member
    assert client.set("moved", 1)


def test_a_follower_with_a_full_disk_keeps_its_clients_until_it_is_partitioned(tmp_path):
    with proxied(tmp_path) as (proxy, follower):
        hosts = hosts_mostly_at(proxy, follower)
        with proxy.connect(hosts[0]) as idle:
            with Workers(proxy) as workers:
                workers.start(hosts)
                workers.wait_for_jobs()
                fill_disk(follower)
                proxy.wait_for(follower, "NOLB", "DOWN", for_s=FALL_S)
                workers.wait_for_jobs()
            assert not workers.lost()
            assert idle.info("server")["tcp_port"] == follower.port
            assert follower not in map(proxy.member_of, hosts)
            check_that_a_partition_moves(proxy, follower, hosts[0], idle)


def count_half_closed(cluster):
    ports = tuple(f":{member.port:04X}" for member in cluster)
    rows = map(str.split, Path("/proc/net/tcp").read_text().splitlines())
    return sum(local.endswith(ports) and state == CLOSE_WAIT for _, local, _, state, *_ in rows)


def test_only_a_worker_that_still_reads_gets_a_job(tmp_path):
    """The members are paused, so they find each pop together with the end of its connection."""
    with proxied(tmp_path) as (proxy, follower):
        for port in (follower.port, proxy.port):
            with Client(port) as producer, Client(port) as closed, Client(port) as half_closed:
                producer("RPUSH", "first", "a")
                producer("RPUSH", "second", "b")
                assert closed("LLEN", "first") == half_closed("LLEN", "second") == 1
                wait_until("earlier connections are closed", lambda: not count_half_closed(proxy.cluster))
                for member in proxy.cluster:
                    member.pause()
                closed.send("BLPOP", "first", 0)
                closed.sock.close()
                half_closed.send("BLPOP", "second", 0)
                half_closed.sock.shutdown(socket.SHUT_WR)
                wait_until("both FINs have reached the members", lambda: count_half_closed(proxy.cluster) == 2)
                for member in proxy.cluster:
                    member.resume()
                assert half_closed.receive() == [b"second", b"b"]
                assert producer("BLPOP", "second", "first", 5) == [b"first", b"a"]


@pytest.mark.deep
def test_a_quick_restart_with_a_search_index_loses_no_job(tmp_path):
    with proxied(tmp_path) as (proxy, follower):
        hosts = hosts_mostly_at(proxy, follower)
        fill_indexes(proxy.cluster.wait_leader())
        with follower.client(TIMEOUT_S) as client:
            client("SAVE")
        with Workers(proxy) as workers:
            workers.start(hosts)
            workers.wait_for_jobs()
            with proxy.paused():  # so that the restart falls between two checks on any machine
                assert follower.terminate() == 0
                workers.start(hosts)
                follower.start()
                wait_until("it serves", lambda: (follower.status() or {}).get("caught_up"))
            workers.wait_for_jobs()
            with follower.client(TIMEOUT_S) as client:
                listed = client("CLIENT", "LIST", "LADDR", f"127.0.0.1:{follower.port}")
                assert listed.count(b"lib-name=redis-py") > 1, "workers are at the unready member"
            proxy.wait_for(follower, "NOLB", "DOWN", for_s=FALL_S)
            workers.wait_for_jobs()
        assert not workers.lost()


def fill_indexes(member):
    """They take much longer than `FALL_S` to build."""
    with redis.Redis("127.0.0.1", member.port, socket_timeout=TIMEOUT_S) as client:
        with client.pipeline(transaction=False) as pipeline:
            for number in range(20_000):
                pipeline.hset(f"page:{number}", "text", " ".join(f"w{number * word % 5003}" for word in range(100)))
            pipeline.execute()
        for number in range(8):
            client.execute_command("FT.CREATE", f"pages{number}", "SCHEMA", "text", "TEXT")


@pytest.mark.deep
def test_a_host_stays_at_one_member_after_its_first_one_is_back(tmp_path):
    with proxied(tmp_path) as (proxy, first), ExitStack() as clients:
        host = next(proxy.hosts_at(first))
        assert {proxy.member_of(host) for _ in range(12)} == {first}
        assert first.terminate() == 0
        [port] = {clients.enter_context(proxy.connect(host)).info("server")["tcp_port"] for _ in range(12)}
        proxy.wait_for(first, "DOWN")
        first.start()
        proxy.wait_all_up()
        assert proxy.member_of(host).port == port

"""Each reason to drain against each kind of client, through deploy/haproxy.cfg: it is served, or it moves.

All clients begin at one follower. Like libraries, they reconnect only when their connection ends.
"""

import threading
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import closing, contextmanager, suppress
from http.client import HTTPConnection

import pytest
import redis

from raftkv.web.readiness import ENTRIES_BEHIND_MAX
from tests.faults.hung_syncs import switch_of
from tests.integration.cluster import Cluster
from tests.support.proxy import Proxy
from tests.support.slow_members import make_slowable, slow_down, speed_up, write_entries
from tests.support.waiting import TIMEOUT_S, wait_until

pytestmark = [pytest.mark.processes, pytest.mark.long, pytest.mark.deep]

PAUSE_S = 0.05
PRODUCE = "redis.call('RPUSH', 'jobs', ARGV[1]) redis.call('SET', 'k', ARGV[1]) redis.call('PUBLISH', 'news', ARGV[1])"

PRETENDING = """
import os
from raftkv.frontend.parts.procedures import Procedures
from raftkv.replica.replica import Replica
from msgspec.structs import replace

def pretends(state):
    return os.path.exists(os.path.join(%r, state))

def status(self, true_status=Replica.status):
    status = true_status(self)
    if pretends("joining"):
        return replace(status, membership=replace(status.membership, joining=(status.member_id,)))
    return replace(status, has_compared=False) if pretends("comparing") else status

Replica.status = status
Procedures.has_loaded_views = lambda self: not pretends("indexing")
"""
"""These states only follow a start, when the proxy has no connections to the member yet. `test_proxy_faults.py` has a
restart that the proxy misses."""


# ---- the kinds of clients. Each yields what it gets, and None while it waits


def reads(client):
    while True:
        yield client.get("k")


def writes(client):
    while True:
        yield client.incr("n")


def worker(client):
    while True:
        yield int(client.blpop("jobs")[1])


def subscriber(client, channel="news"):
    client.execute_command("SUBSCRIBE", channel)
    while True:
        yield client.connection.read_response()[2] if client.connection.can_read(PAUSE_S) else None


def tracking(client):
    client.client_tracking_on(clientid=client.client_id(), bcast=True, prefix=["k"])
    yield from subscriber(client, "__redis__:invalidate")


KINDS = {reads, writes, worker, subscriber, tracking}
LISTENERS = {subscriber, tracking}


class Clients:
    """One client of each kind, and a producer of jobs and messages that bypasses the proxy."""

    def __init__(self, proxy, host):
        self._proxy, self._host = proxy, host
        self._ends = threading.Event()
        self.jobs = []
        self.received = {kind: [] for kind in KINDS}
        self.ports = {kind: [] for kind in KINDS}
        """The member of each connection."""

    @contextmanager
    def running(self, healthy):
        with ThreadPoolExecutor(len(KINDS) + 1) as threads:
            users = [threads.submit(self._use, kind) for kind in KINDS]
            producer = threads.submit(self._produce, healthy, users)
            try:
                yield self
            finally:
                self._ends.set()
                for each in (*users, producer):
                    each.result()

    def _produce(self, member, users):
        with member.client(TIMEOUT_S) as client:
            while wait(users, 4 * PAUSE_S).not_done:
                client("EVAL", PRODUCE, 0, len(self.jobs))
                self.jobs.append(len(self.jobs))

    def _use(self, kind):
        while not self._ends.wait(PAUSE_S):
            with suppress(redis.ConnectionError), self._proxy.connect(self._host) as client:
                self.ports[kind].append(client.info("server")["tcp_port"])
                while not self._ends.is_set():
                    with suppress(redis.ResponseError):
                        self._receive(kind, client)

    def _receive(self, kind, client):
        for result in kind(client):
            if result is not None:
                self.received[kind].append(result)
            if self._ends.wait(PAUSE_S):
                return

    def wait_until_served(self, kinds):
        for kind, goal in {kind: len(self.received[kind]) + 5 for kind in kinds}.items():
            wait_until(f"{kind.__name__} is served", lambda kind=kind, goal=goal: len(self.received[kind]) >= goal)

    def wait_until_moved(self, kinds):
        """The others must still have their first connection."""
        for kind in kinds:
            wait_until(f"{kind.__name__} has moved", lambda ports=self.ports[kind]: ports[-1] != ports[0])
        assert {kind for kind in KINDS if len(self.ports[kind]) > 1} == kinds


# ---- the reasons


def stop(member, leader):
    assert member.terminate() == 0


def fill_disk(member, leader):
    with member.client(TIMEOUT_S) as client:
        client("CONFIG", "SET", "storage-quota-bytes", 1000)


def hang_disk(member, leader):
    switch_of(member).touch()


def fall_behind(member, leader):
    slow_down(member)
    wait_until("it stays behind", lambda: write_entries(leader, 12) or member.status()["stays_behind"])
    write_entries(leader, 3000)


def fall_far_behind(member, leader):
    fall_behind(member, leader)
    write_entries(leader, 2 * ENTRIES_BEHIND_MAX)


def fall_behind_a_new_leader(member, leader):
    fall_behind(member, leader)
    with leader.client(TIMEOUT_S) as client:
        client("RAFT.TRANSFER_LEADER")


def pretend(state):
    return lambda member, leader: (member.directory / state).touch()


TABLE = [
    # The reason, its cause, who moves, and who has moved after an ACL change, which adds the last reason to drain.
    ("stopping", stop, KINDS, KINDS),
    ("is full", fill_disk, {worker, *LISTENERS}, KINDS),
    ("is stalled", hang_disk, {worker, *LISTENERS}, KINDS),
    ("too slowly", fall_behind, {worker}, KINDS - LISTENERS),
    ("entries behind", fall_far_behind, {worker}, KINDS - LISTENERS),
    ("not caught up", fall_behind_a_new_leader, {worker}, KINDS - LISTENERS),
    ("not compared", pretend("comparing"), set(), set()),
    ("joining", pretend("joining"), set(), set()),
    ("indexes", pretend("indexing"), set(), set()),
]


def readiness_of(member):
    with closing(HTTPConnection("127.0.0.1", int(member.env["RAFTKV_HTTP_PORT"]), timeout=TIMEOUT_S)) as connection:
        connection.request("GET", "/readyz")
        return connection.getresponse().read().decode()


@pytest.mark.parametrize(("reason", "cause", "moving", "moving_after_acl"), TABLE, ids=[row[0] for row in TABLE])
def test_each_client_is_served_or_moves(tmp_path, reason, cause, moving, moving_after_acl):
    cluster = Cluster(tmp_path, 3, "--storage-fsync", "always" if cause is hang_disk else "off")
    proxy = Proxy(tmp_path, cluster)
    for each in cluster:
        make_slowable(each, PRETENDING % str(each.directory))
    with cluster, proxy:
        proxy.wait_all_up()
        leader = cluster.wait_leader()
        member = next(each for each in cluster if each is not leader)
        with Clients(proxy, next(proxy.hosts_at(member))).running(leader) as clients:
            clients.wait_until_served(KINDS)
            cause(member, leader)
            if cause is not stop:
                wait_until(f"the reason is {reason}", lambda: reason in readiness_of(member))
                proxy.wait_for(member, "NOLB", for_s=10)
            late = LISTENERS - moving if moving else set()
            clients.wait_until_moved(moving)
            clients.wait_until_served(KINDS - late)
            with leader.client(TIMEOUT_S) as operator:
                operator("ACL", "SETUSER", "other", "on")
            clients.wait_until_served(KINDS - late)
            clients.wait_until_moved(moving_after_acl)
            speed_up(member)
            clients.wait_until_served(KINDS)
        with leader.client(TIMEOUT_S) as operator:
            assert sorted([*clients.received[worker], *map(int, operator("LRANGE", "jobs", 0, -1))]) == clients.jobs
        if subscriber in moving:
            assert cause is stop or len(clients.ports[subscriber]) == len(clients.ports[tracking]) == 2
        else:
            news = list(map(int, clients.received[subscriber]))
            assert news == list(range(news[0], news[-1] + 1))

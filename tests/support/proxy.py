"""HAProxy with deploy/haproxy.cfg, in front of a cluster of real members. Each loopback address is one client host."""

import csv
import re
import signal
import socket
import subprocess
from contextlib import contextmanager, suppress
from pathlib import Path

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from tests.support.ports import free_ports
from tests.support.programs import provide
from tests.support.waiting import TIMEOUT_S, wait_until

SHIPPED = Path(__file__).parents[2] / "deploy/haproxy.cfg"
HOSTS = [f"127.0.0.{number}" for number in range(2, 200)]


def unprivileged_configuration():
    """The shipped file without the user `haproxy`, which does not exist here."""
    return re.sub("(?m)^ +(user|group) haproxy\n", "", SHIPPED.read_text())


class FromHost(redis.Connection):
    """A connection with a chosen source address."""

    def __init__(self, source, **options):
        super().__init__(**options)
        self._source = source

    def _connect(self):
        return socket.create_connection((self.host, self.port), TIMEOUT_S, (self._source, 0))


class Proxy:
    """Create it before the members start, because it gives them HTTP ports."""

    def __init__(self, directory, cluster):
        provide("haproxy")
        self.cluster = cluster
        self.port, self._stats_port, *http_ports = free_ports(5)
        text = unprivileged_configuration().replace("10.0.0.10:6379", f"127.0.0.1:{self.port}")
        text = text.replace("\nglobal\n", f"\nglobal\n    stats socket 127.0.0.1:{self._stats_port}\n")
        for member, http_port in zip(cluster, http_ports, strict=True):
            member.env["RAFTKV_HTTP_PORT"] = str(http_port)
            shipped = f"10.0.0.{member.id} 10.0.0.{member.id}:7001"
            text = text.replace(shipped, f"{member.id} 127.0.0.1:{member.port} port {http_port}")
        assert "10.0.0." not in text
        self._file = directory / "haproxy.cfg"
        self._file.write_text(text)

    def __enter__(self):
        self._process = subprocess.Popen(["haproxy", "-db", "-f", self._file])
        return self

    def __exit__(self, *_):
        self._process.kill()
        self._process.wait()

    @contextmanager
    def paused(self):
        """It checks no member meanwhile, and new connections wait in the kernel."""
        self._process.send_signal(signal.SIGSTOP)
        try:
            yield
        finally:
            self._process.send_signal(signal.SIGCONT)

    def connect(self, host):
        """Return a client with one connection. Without retries, its next command raises if that was closed."""
        options = {"protocol": 2, "retry": Retry(NoBackoff(), 0), "socket_timeout": TIMEOUT_S}
        pool = redis.ConnectionPool(FromHost, source=host, host="127.0.0.1", port=self.port, **options)
        client = redis.Redis(connection_pool=pool, single_connection_client=True)
        client.auto_close_connection_pool = True
        return client

    def member_of(self, host):
        """Return the member that gets a new connection of this host."""
        with self.connect(host) as client:
            port = client.info("server")["tcp_port"]
        return next(member for member in self.cluster if member.port == port)

    def hosts_at(self, member):
        return (host for host in HOSTS if self.member_of(host) is member)

    def wait_for(self, member, *states, for_s=0):
        """Wait until the member has had one of HAProxy's states for so long: UP, NOLB (draining) or DOWN."""

        def has_state():
            with suppress(ConnectionError), socket.create_connection(("127.0.0.1", self._stats_port)) as stats:
                stats.sendall(b"show stat\n")
                with stats.makefile() as lines:
                    [row] = [row for row in csv.DictReader(lines) if row["svname"] == str(member.id)]
                return row["status"] in states and int(row["lastchg"]) >= for_s
            return False

        wait_until(f"member {member.id} is {' or '.join(states)} for {for_s} s", has_state)

    def wait_all_up(self):
        for member in self.cluster:
            self.wait_for(member, "UP")

"""A real Redis Cluster for comparisons."""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from itertools import combinations

from tests.integration.cluster import Client
from tests.support.ports import free_ports
from tests.support.redis_server import start_redis_server
from tests.support.waiting import wait_until

PATIENCE_S = 120
HALVES = (0, 8191), (8192, 16383)
_OPTIONS = "--cluster-enabled", "yes", "--repl-diskless-sync-delay", "0", "--repl-ping-replica-period", "1"


@contextmanager
def start_redis_cluster(program: str = "redis-server") -> Iterator[list[int]]:
    """Start a shard for each of the `HALVES`. Yields the ports of the first master, its replica, the second master and
    its replica."""
    with ExitStack() as stack:
        buses = free_ports(4)
        servers = (start_redis_server(*_OPTIONS, "--cluster-port", str(bus), program=program) for bus in buses)
        ports = [stack.enter_context(server) for server in servers]
        nodes = [stack.enter_context(Client(port, PATIENCE_S)) for port in ports]
        masters, replicas = nodes[::2], nodes[1::2]
        for epoch, node in enumerate(nodes, 1):
            node("CLUSTER", "SET-CONFIG-EPOCH", epoch)
        for master, slots in zip(masters, HALVES, strict=True):
            master("CLUSTER", "ADDSLOTSRANGE", *slots)
        for first, second in combinations(range(4), 2):
            nodes[first]("CLUSTER", "MEET", "127.0.0.1", ports[second], buses[second])
        wait_until("all nodes know all slots", lambda: all(map(_is_up, nodes)), PATIENCE_S)
        for master, replica in zip(masters, replicas, strict=True):
            replica("CLUSTER", "REPLICATE", master("CLUSTER", "MYID"))
        wait_until("all nodes list the replicas", lambda: all(map(_lists_replicas, nodes)), PATIENCE_S)
        yield ports


def _is_up(node: Client) -> bool:
    return b"cluster_state:ok" in node("CLUSTER", "INFO")


def _lists_replicas(node: Client) -> bool:
    return all(len(owners) == 2 for _first, _last, *owners in node("CLUSTER", "SLOTS"))

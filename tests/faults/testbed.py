"""What workloads and faults share during a run: the members, the client threads, and the counts."""

import re
import threading
import time
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import Future
from contextlib import ExitStack, contextmanager
from pathlib import Path
from random import Random

from raftkv.commands.keys import SLOTS
from tests.faults.connection import Connection
from tests.faults.follower_commits import FollowerCommitCounter
from tests.faults.hung_syncs import make_hangable
from tests.faults.read_rounds import ReadRounds
from tests.faults.topology import Topology, check_out
from tests.integration.cluster import Client, Cluster, Member, free_ports, wait_until
from tests.integration.groups import PATIENCE_S, GroupedCluster, divide, named
from tests.support.archives import wait_archived
from tests.support.keys import new_key
from tests.support.s3 import S3Server

SLOW_S = 900
"""The timeout of steps that grow with the data, such as a restart with millions of keys."""

Task = Iterator[float]
"""A generator that runs in a thread. It yields where it may be stopped, with the seconds that it pauses there."""


class Testbed(ExitStack):
    __test__ = False

    def __init__(self, directory: Path, topology: Topology, seed: int, requests: int) -> None:
        super().__init__()
        self.directory = directory
        self.topology = topology
        self.random = Random(seed)
        self.counts = Counter[str]()
        self.connections: list[Connection] = []
        self.archive = ""
        self.extensions: list[str] = []
        self.restore_flags: tuple[object, ...] = ()
        self.joining: Cluster | None = None
        """The shard of the fault add-shard."""

        self.down: set[Member] = set()
        self.avoided: set[Member] = set()
        """Members that run, but get no requests."""

        self.stops: defaultdict[Member, list[Future[bool]]] = defaultdict(list)
        """For each time that a fault has ended a member's process: whether it has answered all that it executed."""

        self.is_upgrade = False
        """Whether members of --release are only the start. Up to 0.7.0, they stop without such a promise."""

        self.fault = "no fault"
        """The name of the newest one."""

        self.bad_disks: dict[Member, float] = {}
        """Member -> since when its disk is full or hung."""

        self._requests = requests
        self._failures: list[Exception] = []
        self._lock = threading.Lock()
        self._began_s = time.monotonic()

    # ---- the cluster

    def launch(self, workload_flags: Sequence[str], has_proxies: bool, may_hang: bool = False) -> None:
        topology = self.topology
        checkout = check_out(topology.release) if topology.release else None
        flags = [*self._open_archive(), *self.extension_flags, *workload_flags, *topology.flags]
        sizes = (topology.members,) * topology.shards
        self.cluster = GroupedCluster(self.directory, sizes, *flags, partitions=has_proxies or topology.trip_ms > 0)
        if topology.trip_ms:
            proxies, counters = self.shards[0].partitions, (ReadRounds(self.count), FollowerCommitCounter(self.count))
            proxies.trip_ms = topology.trip_ms
            proxies.observe = lambda *passed: [counter.observe(*passed) for counter in counters]
        for member in self.cluster:
            member.checkout = checkout
            if may_hang or topology.sync_ms:
                make_hangable(member, topology.sync_ms)
        self.give_http_ports(self.cluster)
        self.enter_context(self.cluster)
        if topology.shards > 1 and topology.is_split:
            for number, slots in enumerate(divide(0, SLOTS - 1, topology.shards), 1):
                self.cluster.move_slots(number, *slots)
        for shard in self.shards:
            shard.wait_leader()
            shard.wait_equal()  # a follower refuses newer commands until it has applied the machine's version
            self.wait_archived(shard)

    def _open_archive(self) -> list[str]:
        """Return the members' flags for it."""
        if not self.topology.archive:
            return []
        encryption = []
        if self.topology.archive == "s3":
            self.s3 = self.enter_context(S3Server(self.directory / "s3"))
            self.archive = "s3://backups/archive"
            self.restore_flags = ("--key-file", self.directory / "key")
            encryption = ["--backup-encrypt-to", new_key(self.directory / "key")]
        else:
            self.archive = str(self.directory / "archive")
        return ["--backup-directory", self.archive, "--backup-log-every", "1s", *encryption]

    @property
    def extension_flags(self) -> tuple[str, ...]:
        return tuple(word for name in self.extensions for word in ("--extension", name))

    def give_http_ports(self, members: Iterable[Member]) -> None:
        for member in members:
            [port] = free_ports(1)
            member.env["RAFTKV_HTTP_PORT"] = str(port)

    @property
    def shards(self) -> list[Cluster]:
        return list(self.cluster.groups.values())

    def any_shard(self) -> Cluster:
        return self.random.choice(self.shards)

    def kill(self, *members: Member) -> None:
        for member in members:
            self._expect_exit(member).set_result(False)
            member.kill()

    def stop(self, member: Member) -> None:
        if member.status()["role"] == "leader":
            self.count("leaders stopped")
        has_answered_all, log_length = self._expect_exit(member), len(member.log_text())
        try:
            member.process.terminate()
            assert member.wait_exit(SLOW_S) == 0
        finally:
            logged = re.search(r"replies_given_up=(\d+)", member.log_text()[log_length:])
            has_answered_all.set_result(logged[1] == "0" if logged else not self.is_upgrade)
        self.count("clean stops" if has_answered_all.result() else "stops that gave up replies")

    def _expect_exit(self, member: Member) -> Future[bool]:
        self.down.add(member)
        self.stops[member].append(Future())
        return self.stops[member][-1]

    def has_bad_disk_for(self, seconds: float) -> bool:
        return any(time.monotonic() - since_s > seconds for since_s in list(self.bad_disks.values()))

    def start(self, *members: Member) -> None:
        """Clients return to a member as soon as it answers, even if it has not caught up."""
        for member in members:
            member.start()
        for member in members:
            self.wait(f"member {member.id} answers", lambda member=member: _answers(member), SLOW_S)
            self.down.remove(member)

    def wait_recovered(self) -> None:
        self.cluster.wait_whole()
        for shard in self.shards:
            shard.wait_linked()

    def compare_members(self) -> None:
        for shard in self.shards:
            self.wait("all members are compared", lambda shard=shard: _compare_members(shard), SLOW_S)

    def check_histories(self) -> None:
        """No fault makes a majority forget anything, so each report is false. Restored clusters count, too."""
        for log in self.directory.rglob("log.txt"):
            assert b" data_differs " not in log.read_bytes(), f"{log} reports different histories"

    def wait_archived(self, shard: Cluster) -> None:
        if self.archive:
            wait_archived(shard.wait_leader())

    # ---- clients

    def admin(self) -> Client:
        """A client for preparations and checks. Any error fails the run."""
        return self.shards[0].wait_leader().client(SLOW_S)

    def connect(self, count: int = 0, **options: object) -> list[Connection]:
        """Return connections to the members in turn; by default, one to each. The run waits for their progress."""
        made = [Connection(self, number, **options) for number in range(count or len(self.cluster.members))]
        for connection in made:
            self.callback(connection.hang_up)
        self.connections += made
        return made

    def new_random(self) -> Random:
        return Random(self.random.random())

    @contextmanager
    def running(self, tasks: Iterable[Task]) -> Iterator[None]:
        is_over = threading.Event()

        def drive(task: Task) -> None:
            try:
                for pause_s in task:
                    if is_over.wait(pause_s):
                        return
            except Exception as error:
                self._failures.append(error)

        threads = [threading.Thread(target=drive, args=(task,), daemon=True) for task in tasks]
        for thread in threads:
            thread.start()
        try:
            yield
        except BaseException:
            self.down.update(self.cluster)  # so that no client reconnects
            raise
        finally:
            is_over.set()
        self.wait("the clients have stopped", lambda: not any(thread.is_alive() for thread in threads), SLOW_S)

    def wait(self, what: str, probe: Callable[[], object], timeout_s: float = PATIENCE_S) -> None:
        """Like `wait_until`, but raises the exception of a task as soon as one fails."""
        wait_until(what, lambda: self._failures or probe(), timeout_s)
        if self._failures:
            raise self._failures[0]

    def wait_for_clients(self) -> None:
        goals = {each: each.successes + self._requests for each in self.connections if each.can_be_served}
        self.wait("all clients are served", lambda: all(each.successes >= goal for each, goal in goals.items()))

    # ---- the report

    def count(self, name: str, amount: int = 1) -> None:
        with self._lock:
            self.counts[name] += amount

    def log(self, event: str) -> None:
        """Print an event, with the latency of the requests since the last one."""
        line = f"{time.monotonic() - self._began_s:7.1f} s  {event}"
        latencies_s = [latency_s for each in self.connections for latency_s in each.take_latencies_s()]
        if latencies_s:
            slow = sum(latency_s > 0.1 for latency_s in latencies_s)
            line += f" ({len(latencies_s)} requests, {slow} above 100 ms, at most {1000 * max(latencies_s):.0f} ms)"
        print(line, flush=True)


def _answers(member: Member) -> bool:
    assert member.process.poll() is None, f"member {member.id} has exited:\n{member.log_text()[-2000:]}"
    return member.status() is not None


def _compare_members(shard: Cluster) -> bool:
    """Return False if a member was too busy to take part."""
    with shard.wait_leader().client(SLOW_S) as client:
        report = named(client("RAFT.VERIFY"))
    verdicts = {named(member)["verdict"] for member in report["members"]}
    assert b"differs" not in verdicts, f"the members have different data: {report}"
    return verdicts == {b"equal"}

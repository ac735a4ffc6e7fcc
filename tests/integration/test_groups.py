"""Real members in several groups: failovers, the command line, and nine members that start in any order."""

import json
import random
import shutil
import signal
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest

from raftkv.cli.commands import app
from raftkv.errors import RaftkvError
from tests.integration.cluster import Client, Cluster, Member, ReplyError, free_ports, wait_until
from tests.integration.groups import PATIENCE_S, GroupedCluster
from tests.support.certificates import CertificateAuthority
from tests.support.command_line import CliRunner

pytestmark = pytest.mark.processes

PATIENT = ("--raft-no-leader-wait-ms", "60000", "--raft-request-timeout-ms", "60000")
"""On a busy machine, an election may take longer than commands wait by default."""


@pytest.fixture(autouse=True)
def patient_commands(monkeypatch):
    monkeypatch.setattr("raftkv.client.admin.REACH_S", PATIENCE_S)


def status(member):
    """Return the output of `raftkv status`, or nothing if a group has no leader."""
    result = CliRunner().invoke(app, ["status", f":{member.port}", "--timeout-ms", str(1000 * PATIENCE_S)])
    assert not isinstance(result.exception, Exception)
    return result.output if result.exit_code == 0 else ""


def run(member, *argv):
    """Return the output of a command of raftkv, or its error."""
    result = CliRunner().invoke(app, [*map(str, argv), "--at", f":{member.port}"])
    if isinstance(result.exception, RaftkvError):
        return f"error: {result.exception}"
    assert result.exit_code == 0, (result.output, result.exception)
    return result.output


@contextmanager
def counting(member, database, clients=3):
    """Clients count in this database, and each reply must be the next number. Yields a function that waits until all of
    them have gone on."""
    counts, is_over = [0] * clients, threading.Event()

    def count(at):
        with member.client(PATIENCE_S) as client:
            client("SELECT", database)
            while not is_over.wait(0.002):
                assert client("INCR", f"counter{at}") == counts[at] + 1
                counts[at] += 1
                assert client("GET", f"counter{at}") == b"%d" % counts[at]

    def go_on():
        before = list(counts)
        wait_until(
            "the clients go on",
            lambda: all(now > old + 5 or each.done() for now, old, each in zip(counts, before, running, strict=True)),
            PATIENCE_S,
        )

    with ThreadPoolExecutor(clients) as pool:
        running = [pool.submit(count, at) for at in range(clients)]
        try:
            go_on()
            yield go_on
            go_on()
        finally:
            is_over.set()
    for each in running:
        each.result()


def run_long_script(member, database, rounds):
    with member.client(PATIENCE_S) as client:
        client("CONFIG", "SET", "script-steps-max", 10 * rounds)
        client("SELECT", database)
        script = "local n = 0 for i = 1, tonumber(ARGV[1]) do n = n + 1 end return redis.call('INCRBY', 'sum', n)"
        assert client("EVAL", script, 0, rounds) == rounds


@pytest.mark.long
def test_the_life_of_a_second_group(tmp_path):
    with GroupedCluster(tmp_path, (1, 3), *PATIENT) as cluster:
        first, second = cluster.members[1], cluster.groups[2]
        assert run(first, "move", "--db", 1, "--to", 2) == "database 1 is in shard 2\n"
        with counting(first, 1) as go_on:
            victim = second.wait_leader()
            victim.kill()
            go_on()
            run_long_script(first, 1, 5_000_000)
        shown = wait_until("both groups have leaders", lambda: status(first), PATIENCE_S)
        assert "shard 1: databases 0, 2-15\n" in shown
        assert "\nshard 2: database 1\n" in shown
        assert f"127.0.0.1:{victim.port}  unreachable" in shown.partition("shard 2")[2]
        assert "has keys of 1 database (1): move them first" in run(first, "shard", "remove", 2)
        assert "Shard 1 has 1 voter, and shard 2 has 3" in run(first, "move", "--db", 1, "--to", 1)
        assert "database 1 is in shard 1\n" in run(first, "move", "--db", 1, "--to", 1, "--yes")
        assert "shard 2 was removed" in run(first, "shard", "remove", 2)
        victim.start()  # it was away, and has to be told
        assert [member.wait_exit(PATIENCE_S) for member in second] == [3, 3, 3]
        assert status(first).split("\n\n")[2].startswith("address ")


@pytest.mark.long
@pytest.mark.deep
@pytest.mark.parametrize("sent_to", [1, 2])
def test_a_script_that_takes_longer_than_all_time_limits_gives_other_clients_no_error(tmp_path, sent_to):
    with GroupedCluster(tmp_path, (1, 3)) as cluster:
        cluster.move(1, 2)
        with counting(cluster.members[1], 1), counting(cluster.groups[2].wait_leader(), 0):
            run_long_script(cluster.groups[sent_to].wait_leader(), 1, 50_000_000)


@pytest.mark.long
@pytest.mark.deep
def test_commands_for_members_see_one_cluster(tmp_path):
    with GroupedCluster(tmp_path, (2, 3), *PATIENT) as cluster:
        first, other = cluster.members[1], cluster.members[4]

        def roles():
            return [(row["group"], row["role"]) for row in json.loads(run(first, "member", "list", "--json"))]

        assert run(first, "transfer", 4) == "member 4 leads\n"
        assert run(other, "transfer").count(" leads\n") == 2
        assert run(first, "member", "verify").count("their data is equal") == 2
        assert run(first, "member", "demote", 5) == "member 5 is a learner\n"
        assert roles() == [(1, "voter"), (1, "voter"), (2, "voter"), (2, "voter"), (2, "learner")]
        assert "is a voter" in run(first, "member", "add", 5, f":{cluster.members[5].peer_port}")
        assert "Say with --shard" in run(first, "member", "add", 6, ":1")
        assert "member 5 is in group 2" in run(first, "member", "add", 5, ":1", "--shard", 1)
        with first.client() as client:
            client("CONFIG", "SET", "notify-stream", "changes *")
        assert "notify-stream is set" in run(other, "move", "--db", 1, "--to", 2)
        assert "there is no shard 3" in run(other, "move", "--db", 1, "--to", 3)
        for _ in range(2):
            assert "member 5 was removed" in run(first, "member", "remove", 5)
            wait_until("member 5 is not listed", lambda: len(roles()) == 4, PATIENCE_S)
        assert "there is no member 9" in run(first, "member", "remove", 9)
        for member in cluster.groups[2]:
            member.kill()
        wait_until("shard 2 has no leader", lambda: "none" in run(first, "shard", "list"), PATIENCE_S)
        assert roles()[2:] == [(2, "unknown")] * 2
        assert not status(first)
        assert run(first, "member", "verify").startswith("error: shard 2: nothing was done")


@pytest.mark.long
@pytest.mark.deep
def test_a_member_is_rebuilt_through_another_group(tmp_path):
    with GroupedCluster(tmp_path, (3, 3), *PATIENT) as cluster:
        cluster.move(1, 2)
        with counting(cluster.members[2], 1), counting(cluster.members[5], 0):
            for member, helper in ((cluster.members[4], cluster.members[1]), (cluster.members[1], cluster.members[6])):
                member.kill()
                shutil.rmtree(member.data)
                member.start("--rebuild", "yes", "--join", f"127.0.0.1:{helper.port}")
                cluster.wait_whole()
        assert run(cluster.members[1], "member", "verify").count("3 of 3 members") == 2


@pytest.mark.long
@pytest.mark.deep
def test_dev_starts_groups_and_keeps_their_data(tmp_path):
    ports = wait_until("free ports follow each other", lambda: (it := free_ports(12))[-1] == it[0] + 11 and it)
    flags = ["--base-port", ports[0], "--peer-base-port", ports[4], "--http-base-port", ports[8], "--members", 2]
    command = [sys.executable, "-m", "raftkv", "dev", "--data", tmp_path, *flags]
    small = ["--", "--storage-segment-bytes", 4194304, *PATIENT]
    for groups, count in ((1, 0), (2, 1), (2, 2)):
        argv = [*map(str, [*command, "--shards", groups, *small])]
        with subprocess.Popen(argv, stdout=subprocess.PIPE, text=True) as dev:
            try:
                greeting = "".join(iter(lambda: "" if "Ctrl-C" in (line := dev.stdout.readline()) else line, ""))
                assert ("move --db 1 --to 2" in greeting) == (groups == 2)
                if count:
                    move = ["move", "--db", "1", "--to", "2", "--at", f":{ports[0]}"]
                    assert CliRunner().invoke(app, move).exit_code == 0
                    with Client(ports[0], PATIENCE_S) as client:
                        client("SELECT", 1)
                        assert client("INCR", "starts") == count
            finally:
                dev.send_signal(signal.SIGINT)
                dev.communicate()
        assert dev.returncode == 0


# ---- nine members


class MemberOnHost(Member):
    """A member with an address of its own. With `ca`, it wants TLS and a user."""

    def __init__(self, number, ports, directory, argv, ca):
        self.host, self._ca = host_of(number), ca
        argv = [*argv, "--client-host", self.host, "--peer-host", self.host]
        if ca is not None:
            certificate = ca.issue(f"member{number}", self.host, f"member-{number}.raftkv")
            argv += ["--tls-clients", "required", "--tls-members", "required", "--tls-auth-clients", "no"]
            argv += ["--tls-cert-file", certificate, "--tls-ca-cert-file", ca.ca_file]
            argv += ["--client-user", "admin", "--client-requirepass", "secret"]
        super().__init__(number, *ports, directory / f"member{number}", argv)

    def client(self, timeout_s=15.0, login=("admin", "secret")):
        client = Client(self.port, timeout_s, self.host)
        if self._ca is not None:
            try:
                client.sock = self._ca.client_context().wrap_socket(client.sock, server_hostname=self.host)
                client("AUTH", *login)
            except BaseException:
                client.sock.close()
                raise
        return client


def host_of(number):
    return f"127.0.0.{10 + number}"


class NineMembers(GroupedCluster):
    """All have the same ports. `kind`: "numbers" and "auto" name all nine peer addresses in cluster.join. "secure" has
    TLS and users, and names the client addresses of group 1."""

    def __init__(self, directory, kind):
        ports = client_port, peer_port = free_ports(2)
        ca = CertificateAuthority(directory) if kind == "secure" else None
        users = directory / "users.acl"
        users.write_text("user default off\nuser admin on >secret ~* &* +@all\nuser app on >app ~app:* +@all\n")
        founders = ["--members", ",".join(f"{number}={host_of(number)}:{peer_port}" for number in (1, 2, 3))]
        join = ["--join", ",".join(f"{host_of(number)}:{peer_port}" for number in range(1, 10))]
        if kind == "secure":
            founders += ["--client-users-file", str(users)]
            join = ["--join", ",".join(f"{host_of(number)}:{client_port}" for number in (1, 2, 3))]
        if kind == "auto":
            founders = join = [*join, "--id", "auto"]
        self.groups = {}
        for group in (1, 2, 3):
            argv = [*(founders if group == 1 else join), "--shard", str(group), *PATIENT]
            numbers = range(3 * group - 2, 3 * group + 1)
            self.groups[group] = Cluster(directory, 0)
            self.groups[group].members = {each: MemberOnHost(each, ports, directory, argv, ca) for each in numbers}

    def start_in_any_order(self, generator):
        for member in generator.sample(list(self), 9):
            starts = member.log_text().count("clients=")
            member.start()
            wait_until("it has begun", lambda: member.log_text().count("clients=") > starts, PATIENCE_S)  # noqa: B023

    def check_every_database_at_every_member(self, count):
        """Each database has a counter, which is at `count`."""
        for at, member in enumerate(self, count + 1):
            with member.client(PATIENCE_S) as client:
                for database in range(16):
                    client("SELECT", database)
                    assert client("INCR", "counter") == at


@pytest.mark.long
@pytest.mark.deep
@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize("kind", ["numbers", "auto", "secure"])
def test_nine_members_begin_in_any_order_and_again_after_all_were_killed(tmp_path, kind, seed):
    cluster, generator = NineMembers(tmp_path, kind), random.Random(f"{kind} {seed}")
    try:
        cluster.start_in_any_order(generator)
        if kind == "auto":
            with cluster.members[2].client(PATIENCE_S) as client:
                client("RAFT.CLUSTER", "INIT")
        cluster.wait_whole()
        for database in range(16):
            cluster.move(database, 1 + database % 3)
        cluster.check_every_database_at_every_member(0)
        for member in cluster:
            member.kill()
        cluster.start_in_any_order(generator)
        cluster.wait_whole()
        cluster.check_every_database_at_every_member(9)
        for member in cluster if kind == "secure" else ():
            with member.client(PATIENCE_S, ("app", "app")) as client:
                client("SELECT", 1)
                assert client("INCR", "app:counter") == member.id
                with pytest.raises(ReplyError, match="NOPERM"):
                    client("INCR", "counter")
    finally:
        cluster.__exit__()

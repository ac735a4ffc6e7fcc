"""Every command that takes an address, through one forwarded port. A twin of the cluster has the advertised ones."""

import json
import re
import shlex
from pathlib import Path

import pytest
import trio
import typer.main

from raftkv.cli.commands import app
from raftkv.client import identity
from raftkv.client.admin import AdminClient
from raftkv.client.connection import background_tasks
from raftkv.errors import NotDone
from raftkv.import_export.carrier import Carrier, ImportCommand, Position
from raftkv.runtime.joining.joining import Learned, status_of
from raftkv.settings import Settings
from tests.faults.topology import check_out
from tests.integration.cluster import Cluster, Member, free_ports, wait_until
from tests.support.archives import flags, raftkv, values_in, wait_archived
from tests.support.certificates import CertificateAuthority
from tests.support.effects import call
from tests.support.forked import run_raftkv
from tests.support.forwarded import ForwardedCluster, dropping_advertised
from tests.support.redis_server import start_redis_server
from tests.support.releases import LAST_RELEASE
from tests.support.tiers import deep

pytestmark = pytest.mark.processes

PATIENT = "--raft-election-timeout-ms-min", "3000", "--raft-election-timeout-ms-max", "4000"
"""So that a busy machine changes no roles."""

NO_SHARD = r"error: (?=.*([Nn]othing was|No backup was)).*no member of shard {far} answers.*in the members' network"
NO_SECOND = "error: .*(no shard 2|no group 2|one shard)"
SAME = None

# Each line with what it prints: with one shard, through shard 1 of two, and through shard 2. SAME: as to its left.
# "error: " stands for an exit code other than 0.
# {own} answers at the address, {peer} is a follower in its shard, and {stranger} is in the other shard, number {far}.
LINES = {
    "call GET whose": ("right", SAME, SAME),
    "status": ("degraded.*cannot be reached from here.*another cluster answers", SAME, SAME),
    "top-keys --seconds 1": ("big keys.*only-right", SAME, SAME),
    "shard list": ("degraded", SAME, SAME),
    "member list": ("{peer_address}", SAME, SAME),
    "member verify": ("their data is equal", NO_SHARD, SAME),
    "backup '{files}/new.raftkv'": ("^(?!.*Warning).*new.raftkv", NO_SHARD, SAME),
    "export '{files}/new.rdb'": ("^(?!.*Warning).*new.rdb", NO_SHARD, SAME),
    "import redis://127.0.0.1:{redis} --replace --until-synced": ("import is complete", NO_SHARD, SAME),
    "import '{files}/old.rdb' --replace": ("1 imported", NO_SHARD, SAME),
    "restore '{files}/old.raftkv' --keys * --replace": ("1 imported", NO_SHARD, SAME),
    "upgrade finalize --yes": ("nothing is pending", SAME, SAME),
    "member demote {peer}": ("is a learner", SAME, SAME),
    "member promote {peer}": ("is a voter", SAME, SAME),
    "member add {peer} {peer_address}": ("is a voter", SAME, SAME),
    "member demote {stranger}": ("error: .*member", NO_SHARD, SAME),
    "move --db 2 --to 2": (NO_SECOND, "error: No member of shard 2 answers.*Nothing was moved", NO_SHARD),
    "spread --db 1 --yes --watch-seconds 1": (NO_SECOND, "database 1 is sharded", NO_SHARD),
    "move --db 1 --to 1 --yes": ("nothing to move", "database 1 is in shard 1", NO_SHARD),
    "move --stop": ("no move", SAME, NO_SHARD),
    "shard remove 2 --lost --empty --yes": (NO_SECOND, "error: shard 2 is not lost", NO_SHARD),
    "transfer": ("leads", NO_SHARD, SAME),
    "transfer {own}": ("member {own} leads", SAME, SAME),
    "member remove {peer}": ("was removed", SAME, SAME),
    "shard remove 2": (NO_SECOND, "shard 2 was removed", NO_SHARD),
}
WITH_USER_CODE = "state", "outbox"


def commands_with_an_address(command, name=""):
    for word, each in getattr(command, "commands", {}).items():
        yield from commands_with_an_address(each, f"{name}{word} ")
    if any(each.metavar == "HOST:PORT" or "--at" in each.opts for each in command.params):
        yield name


def test_every_command_that_takes_an_address_is_tried():
    names = list(commands_with_an_address(typer.main.get_command(app)))
    assert "member add " in names
    missing = [name for name in names if not any(f"{line} ".startswith(name) for line in (*LINES, *WITH_USER_CODE))]
    assert not missing, "add a line for each of these to LINES"


def words_of(line, member):
    words = shlex.split(line)
    flag = "--into" if words[0] == "restore" else "--at"
    return [words[0], flag, f":{member.port}", *words[1:]] if words[0] == "call" else [*words, flag, f":{member.port}"]


def through(member, line, code=0):
    return " ".join(raftkv(*words_of(line, member), code=code).split())


@pytest.fixture(scope="module")
def old_files(tmp_path_factory):
    """An export with the key `imported`, and a backup with the key `restored`."""
    directory = tmp_path_factory.mktemp("files")
    with Cluster(directory, 1) as cluster:
        member = cluster.wait_leader()
        call(member, "SET", "imported", 1)
        through(member, f"export '{directory}/old.rdb'")
        call(member, "RENAME", "imported", "restored")
        through(member, f"backup '{directory}/old.raftkv'")
    return directory


@pytest.fixture
def files(old_files, tmp_path):
    for each in old_files.glob("old.*"):
        (tmp_path / each.name).write_bytes(each.read_bytes())
    return tmp_path


def fill(cluster, name):
    if len(cluster.groups) > 1:
        cluster.move(1, 2)
    with cluster.members[1].client() as client:
        for database in 0, 1:
            client("SELECT", database)
            client("MSET", "whose", name, f"only-{name}", 1)


@pytest.mark.long
@pytest.mark.parametrize(
    ("sizes", "shard", "role"),
    [
        ((3,), 1, "follower"),
        deep((3,), 1, "leader"),
        deep((3, 1), 1, "follower"),
        deep((3, 1), 1, "leader"),
        ((1, 3), 2, "follower"),
        deep((1, 3), 2, "leader"),
    ],
)
def test_each_command_works_on_the_right_cluster_or_changes_nothing(files, sizes, shard, role):
    source = start_redis_server("--repl-diskless-sync-delay", "0")
    with source as redis_port, ForwardedCluster(files, sizes, *PATIENT) as both:
        fill(both.right, "right")
        fill(both.twin, "twin")
        own, leader = both.member(role, shard), both.member("leader", shard)
        peer = next(each for each in both.right.groups[shard] if each not in (own, leader))
        fields = {"files": files, "own": own.id, "peer": peer.id, "peer_address": f"127.0.0.1:{peer.peer_port}"}
        fields |= {"redis": redis_port, "far": 3 - shard, "stranger": 4 if shard == 1 else 1}
        column = 0 if len(sizes) == 1 else shard
        wrong = []
        with both.twin_untouched():
            for line, patterns in LINES.items():
                pattern = [each for each in patterns[: column + 1] if each is not SAME][-1].format(**fields)
                code, output = run_raftkv(*words_of(line.format(**fields), own))
                is_found = re.search(pattern.removeprefix("error: "), " ".join(output.split()))
                if not is_found or bool(code) != pattern.startswith("error: "):
                    wrong.append(f"raftkv {line} (exit code {code})\n{output}")
        assert not wrong, "\n".join(wrong)
        assert peer.id not in own.status()["voters"]
        if len(sizes) == 1:
            assert sorted(call(own, "KEYS", "*")) == [b"imported", b"restored"]
            assert values_in(files / "new.raftkv")[b"whose"] == b"right"
            assert b"only-right" in (files / "new.rdb").read_bytes()
        else:
            assert sorted(call(own, "KEYS", "*")) == [b"only-right", b"whose"]


@pytest.mark.long
def test_the_outbox_needs_the_leader_and_says_how_to_get_it(tmp_path):
    courier = "--machine", "tests.support.couriers:Courier", "--effects-paused=yes"
    with ForwardedCluster(tmp_path, (2,), *courier, *PATIENT) as both:
        call(both.right.members[1], "SEND", "/right", 0, 2)
        call(both.twin.members[1], "SEND", "/twin", 0, 3)
        follower, discard = both.member("follower"), "outbox --discard --name deliver --yes"
        with both.twin_untouched():
            assert json.loads(through(follower, "state --json"))
            code, refusal = run_raftkv(*words_of(discard, follower))
            assert code
            assert "nothing was done: this command needs the leader" in refusal
            raftkv(*shlex.split(re.search("`raftkv (transfer .*?)`", refusal)[1]))
            assert "/right" in through(follower, "outbox")
            assert "Discarded 2 effects" in through(follower, discard)


def test_an_import_stays_at_the_given_member(files):
    with ForwardedCluster(files, (2,)) as both, both.twin_untouched():
        through(both.member("follower"), f"import '{files}/old.rdb' --replace")
        assert call(both.member("leader"), "KEYS", "*") == [b"imported"]


@pytest.mark.long
def test_a_rule_that_compares_only_cluster_ids_is_found(tmp_path, monkeypatch):
    def same_id(known, found):
        return None if known.cluster_id == found.cluster_id else identity._Mismatch.OTHER_ID

    monkeypatch.setattr(identity, "_mismatch", same_id)
    with ForwardedCluster(tmp_path, (1,)) as both:
        admin = AdminClient(f"127.0.0.1:{both.member('leader').port}")
        with pytest.raises(AssertionError, match="the twin was touched"), both.twin_untouched():
            admin.at(admin.status().leader_address).call("FLUSHALL")


@pytest.mark.long
@pytest.mark.parametrize(
    ("sizes", "role"), [((2,), "follower"), deep((2,), "leader"), deep((2, 1), "follower"), deep((2, 1), "leader")]
)
def test_retries_do_not_turn_to_the_twin_when_the_cluster_is_killed(files, monkeypatch, sizes, role):
    monkeypatch.setattr("raftkv.client.admin.PATIENCE_S", 1)
    monkeypatch.setattr("raftkv.import_export.target.PATIENCE_S", 1)
    with ForwardedCluster(files, sizes) as both, both.twin_untouched():
        address = f"127.0.0.1:{both.member(role).port}"
        admin = AdminClient(address).for_first_group()
        admin.group_status()

        async def flush_after_the_kill():
            async with background_tasks() as nursery:
                carrier = Carrier([address], "", nursery)
                await carrier.open()
                for member in both.right:
                    member.kill()
                await carrier.carry([ImportCommand(0, [b"FLUSHDB"], Position())])

        with pytest.raises(NotDone, match="takes no commands"):
            trio.run(flush_after_the_kill)
        with pytest.raises(NotDone, match="nothing was done"):
            admin.execute(["RAFT.NODE", "REMOVE", "2"])


@pytest.mark.long
@pytest.mark.parametrize("member_id", ["3", deep("auto")])
def test_a_member_joins_the_cluster_at_the_given_address(tmp_path, member_id):
    with ForwardedCluster(tmp_path, (2,)) as both, both.twin_untouched():
        given = both.member("follower")
        joiner = Member(3, *free_ports(2), tmp_path / "new", ["--join", f"127.0.0.1:{given.port}"])
        joiner._argv[joiner._argv.index("--id") + 1] = member_id
        both.right.groups[1].members[3] = joiner
        joiner.start()
        wait_until("it votes in the right cluster", lambda: len(given.status()["voters"]) == 3)


@pytest.mark.long
def test_a_joining_member_checks_the_addresses_that_it_learns(tmp_path):
    with ForwardedCluster(tmp_path, (1,)) as both:
        right, twin = (f"127.0.0.1:{each.members[1].port}" for each in (both.right, both.twin))
        named_by = AdminClient(right).status()
        assert trio.run(status_of, Settings(), Learned(right, named_by), None).history == named_by.history
        with pytest.raises(identity.WrongCluster, match="another history"):
            trio.run(status_of, Settings(), Learned(twin, named_by), None)


def move_data_through(member, files):
    through(member, f"import '{files}/old.rdb' --replace")
    through(member, f"restore '{files}/old.raftkv' --keys * --replace")
    assert "Warning" not in through(member, f"backup '{files}/new.raftkv' --force")
    assert values_in(files / "new.raftkv").keys() == {b"imported", b"restored"}
    assert "Warning" not in through(member, f"export '{files}/new.rdb' --force")
    assert b"restored" in (files / "new.rdb").read_bytes()


@pytest.mark.long
@pytest.mark.parametrize("role", ["follower", deep("leader")])
def test_data_moves_with_tls_and_a_password_while_packets_are_dropped(files, monkeypatch, role):
    variables = {f"RAFTKV_{name.upper()}": each for name, each in CertificateAuthority(files).flags("optional").items()}
    cluster = Cluster(files, 2, *PATIENT)
    for member in cluster:
        member.env |= variables
    with dropping_advertised(cluster), cluster:
        leader = cluster.wait_leader()
        call(leader, "CONFIG", "SET", "requirepass", "secret")
        for name, value in (variables | {"RAFTKV_CLIENT_REQUIREPASS": "secret"}).items():
            monkeypatch.setenv(name, value)
        move_data_through(next(each for each in cluster if (each is leader) == (role == "leader")), files)


@pytest.mark.long
@pytest.mark.deep
@pytest.mark.parametrize("is_forwarded", [False, True])
def test_the_tools_work_with_members_of_the_last_release(files, is_forwarded):
    cluster = Cluster(files, 3, *PATIENT)
    for member in cluster:
        member.checkout = check_out(LAST_RELEASE)
    with dropping_advertised(cluster if is_forwarded else ()), cluster:
        leader = cluster.wait_leader()
        cluster.wait_linked()
        follower = next(each for each in cluster if each is not leader)
        move_data_through(follower, files)
        assert through(follower, "status").startswith("degraded" if is_forwarded else "healthy")
        assert "leads" in through(follower, "member list")
        assert "their data is equal" in through(follower, "member verify")
        assert f"member {follower.id} leads" in through(follower, f"transfer {follower.id}")


@pytest.mark.long
def test_a_backup_at_a_follower_has_all_acknowledged_writes_or_says_why_not(tmp_path, monkeypatch):
    shipped = re.search("(?m)^user backup .*", (Path(__file__).parents[2] / "conf/users.acl").read_text())[0].split()
    cluster = Cluster(tmp_path, 3, *PATIENT)
    for member, port in zip(cluster, free_ports(3), strict=True):
        member.env["RAFTKV_CLIENT_ADVERTISE"] = f"127.0.0.1:{port}"
    with cluster:
        leader = cluster.wait_leader()
        cluster.wait_linked()
        follower, other = (each for each in cluster if each is not leader)
        call(leader, "ACL", "SETUSER", *shipped[1:], "nopass")
        monkeypatch.setenv("RAFTKV_CLIENT_USER", "backup")
        backup = f"backup '{tmp_path}/copy' --force"

        follower.pause()
        for number in range(30):
            call(leader, "SET", f"key-{number}", b"x" * 1_000_000)
        follower.resume()
        assert "Warning" not in through(follower, backup)
        assert len(values_in(tmp_path / "copy")) == 30

        call(leader, "ACL", "SETUSER", "backup", "-raft.staleness")
        assert re.search(r"needs \+raft.staleness.*No backup was made", through(follower, backup, code=2))
        call(leader, "ACL", "SETUSER", "backup", "+raft.staleness")
        leader.pause()
        other.pause()
        assert "has no leader" in through(follower, backup, code=2)
        assert len(values_in(tmp_path / "copy")) == 30


@pytest.mark.long
@pytest.mark.deep
def test_keys_come_back_from_the_archive_through_a_follower(tmp_path):
    cluster = Cluster(tmp_path, 2, *flags(tmp_path / "archive"), *PATIENT)
    with dropping_advertised(cluster), cluster:
        leader = cluster.wait_leader()
        wait_archived(leader)
        call(leader, "SET", "key", "kept")
        call(leader, "FLUSHALL")
        follower = next(each for each in cluster if each is not leader)
        through(follower, f"restore '{tmp_path}/archive' --before FLUSHALL --keys *")
        assert call(leader, "GET", "key") == b"kept"

"""A DNS name with several IP addresses in `cluster.join` stands for all of them. The members run in this process."""

import socket
from contextlib import asynccontextmanager
from functools import partial
from types import SimpleNamespace

import pytest
import trio

import raftkv
from raftkv import config
from raftkv.errors import CommandError, NotDone, Removed
from raftkv.frontend import expected_peers
from raftkv.net.dialling import LOOK_UP_S_MAX
from raftkv.redis.engine.versions import GROUPS_SINCE
from raftkv.runtime.joining import auto_joining, joining
from raftkv.runtime.joining.join_addresses import Resolved, first_answer, keep_trying
from raftkv.runtime.reporting.logs import library_log
from raftkv.settings import Settings
from tests.support.certificates import CertificateAuthority
from tests.support.embedding import FAST
from tests.support.name_server import NameServer, own_address
from tests.support.ports import free_ports
from tests.support.waiting import let_run_until

IPS = {1: "127.0.0.11", 2: "127.0.0.12", 3: "127.0.0.13"}


class Members:
    """All have the same ports, and the name kv.test. A member's IP address and directory belong to its `place`."""

    def __init__(self, directory):
        self.directory = directory
        self.port, self.peer_port = free_ports(2)
        self.names = NameServer({"kv.test": [*IPS.values()]})
        self.name = f"kv.test:{self.peer_port}"
        self.common = FAST | {"node.id": "auto", "cluster.join": self.name}

    def settings(self, place, **more):
        given = {"client.host": IPS[place], "client.port": self.port, "node.data_dir": str(self.directory / str(place))}
        given |= {"peer.host": IPS[place], "peer.port": self.peer_port}
        given |= {name.replace("_", ".", 1): each for name, each in more.items()}
        return config.with_values(self.common | given, "test")

    @asynccontextmanager
    async def open(self, place, **more):
        own_address.set(IPS[place])
        async with raftkv.open_server(settings=self.settings(place, **more)) as server:
            yield server

    def founder(self, place):
        return self.open(place, node_id=place, cluster_join="")

    def waiting(self, place):
        return self.open(place, node_id=place, cluster_join="", cluster_wait=True)

    async def call(self, place, *argv):
        async with raftkv.connect([f"{IPS[place]}:{self.port}"]) as client:
            return await client.call(*argv)

    async def wait_status(self, place, field, condition):
        async def holds():
            return condition((await self.call(place, "RAFT.STATUS"))[field])

        await let_run_until(f"{field} is as expected", holds)


@pytest.fixture
async def members(tmp_path, monkeypatch):
    monkeypatch.setattr(joining, "RETRY_S", 0.05)
    monkeypatch.setattr(joining, "ANSWER_S_MAX", 60.0)
    monkeypatch.setattr(auto_joining, "RETRY_S", 0.05)
    monkeypatch.setattr(auto_joining, "LOOK_S", 0.05)
    monkeypatch.setattr(expected_peers, "LOOK_S", 0.05)
    return Members(tmp_path)


# ---- the order of the addresses


class Refusing:
    """A question that fails everywhere. `slow`: address -> the seconds that it takes there."""

    def __init__(self, slow=None):
        self.slow, self.asked = slow or {}, []

    async def __call__(self, address):
        self.asked.append((trio.current_time(), str(address)))
        await self.probe(address)
        raise NotDone(f"refused at {address}")

    async def probe(self, address):
        await trio.sleep(self.slow.get(str(address), 0))


async def test_the_given_addresses_are_asked_and_then_those_of_each_name_with_several(autojump_clock):
    NameServer({"two.test": ["::1", "127.0.0.1", "::1"], "one.test": ["127.0.0.3"]})
    given, ask = ["two.test:1", "unknown.test:2", "one.test:3", "127.0.0.4:4"], Refusing({"[::1]:1": 5})
    with pytest.raises(NotDone, match=r"at 127\.0\.0\.4:4"):
        await first_answer(given, ask)
    assert ask.asked[:4] == [(0, each) for each in given]
    assert sorted(ask.asked[4:]) == [(0, "127.0.0.1:1"), (0, "[::1]:1")]


async def test_each_round_follows_the_records(autojump_clock):
    names, attempt = NameServer({}), Refusing()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(keep_trying, ["kv.test:1"], 1, attempt.probe, attempt, lambda *_: None)
        await trio.sleep(0.5)
        assert attempt.asked == [(0, "kv.test:1")]
        for ips in (["127.0.0.1", "127.0.0.2"], ["127.0.0.2", "127.0.0.3"]):
            names.records["kv.test"], attempt.asked = ips, []
            await trio.sleep(1)
            assert sorted(address for _, address in attempt.asked) == [*(f"{ip}:1" for ip in ips), "kv.test:1"]
        nursery.cancel_scope.cancel()


async def test_a_slow_member_gets_its_attempt_although_faster_ones_always_fail(autojump_clock):
    NameServer({"kv.test": ["127.0.0.1", "127.0.0.2", "127.0.0.3"]})
    members, failed = Refusing({"127.0.0.2:1": 2, "127.0.0.3:1": 60}), []

    async def attempt(address):
        return "joined" if str(address) == "127.0.0.2:1" else await members(address)

    joined = await keep_trying(["kv.test:1"], 1, members.probe, attempt, lambda at, *_: failed.append(str(at)))
    assert (joined, sorted(failed)) == ("joined", ["127.0.0.1:1", "kv.test:1"])
    assert trio.current_time() < 3


async def test_a_failed_probe_is_news_once(autojump_clock):
    NameServer({"kv.test": ["127.0.0.1", "127.0.0.2"]})
    probe, attempt, news = Refusing(), Refusing(), []
    with trio.move_on_after(1.5):
        await keep_trying(["kv.test:1"], 1, probe, attempt, lambda _, __, is_news: news.append(is_news))
    assert (attempt.asked, news) == ([], [True] * 3 + [False] * 3)


async def test_a_look_up_that_hangs_delays_no_given_address_and_hides_no_other_name(autojump_clock):
    NameServer({"kv.test": ["127.0.0.1", "127.0.0.2"]}).hanging.add("hangs.test")
    with pytest.raises(NotDone):
        await first_answer(["hangs.test:1", "kv.test:1"], ask := Refusing())
    assert [time for time, _ in ask.asked] == [0, 0, LOOK_UP_S_MAX, LOOK_UP_S_MAX]


async def test_init_finds_the_one_cluster_among_very_many_dead_addresses(autojump_clock, monkeypatch):
    async def status_of(_settings, address, log):
        if str(address) == "127.0.0.250:1":
            return SimpleNamespace(cluster_id="a1")
        await trio.sleep(joining.ANSWER_S_MAX)
        raise NotDone("no answer")

    NameServer({"kv.test": [f"127.0.0.{number}" for number in range(1, 251)]})
    monkeypatch.setattr(joining, "status_of", status_of)
    with pytest.raises(NotDone, match=r"127\.0\.0\.250:1 belongs to cluster a1"):
        await joining.check_no_cluster(Settings(), ["kv.test:1"], library_log(1))
    assert trio.current_time() <= 8 * joining.ANSWER_S_MAX


# ---- members


@pytest.mark.slow
async def test_three_members_form_one_cluster_after_one_init(members):
    async with members.open(1), members.open(2), members.open(3):
        await members.call(2, "RAFT.CLUSTER", "INIT")
        await members.wait_status(2, b"voters", lambda voters: len(voters) == 3)


@pytest.mark.long
async def test_the_records_may_appear_late(members, caplog):
    records = members.names.records.pop("kv.test")
    caplog.set_level("INFO")
    async with members.open(1), members.open(2):
        await members.call(1, "RAFT.CLUSTER", "INIT")
        await let_run_until("a look-up has failed", lambda: "cannot look up kv.test" in caplog.text)
        members.names.records["kv.test"] = records
        await members.wait_status(1, b"voters", lambda voters: len(voters) == 2)


@pytest.mark.slow
async def test_a_second_init_is_rejected(members, monkeypatch):
    monkeypatch.setattr(auto_joining.AutoJoiner, "_look", lambda _: trio.sleep_forever())
    async with members.open(1), members.open(2), members.open(3):
        await members.call(3, "RAFT.CLUSTER", "INIT")
        with pytest.raises(CommandError, match=f"{IPS[3]}:{members.peer_port} belongs to cluster"):
            await members.call(1, "RAFT.CLUSTER", "INIT")


@pytest.mark.long
async def test_client_ports_with_certificates_that_cover_only_the_name(members, tmp_path, monkeypatch):
    authority = CertificateAuthority(tmp_path)
    members.common |= {"tls.clients": "required", "tls.ca_cert_file": authority.ca_file}
    members.common |= {"tls.cert_file": authority.issue("kv", "kv.test"), "cluster.join": f"kv.test:{members.port}"}
    async with members.open(1), members.open(2), members.open(3):
        async with raftkv.connect([f"kv.test:{members.port}"], tls=authority.client_context()) as client:
            await client.call("RAFT.CLUSTER", "INIT")

        async def all_vote():
            status = await joining.status_of(members.settings(3), f"{IPS[3]}:{members.peer_port}", library_log(3))
            return len(status.voters) == 3

        await let_run_until("all members vote", all_vote)
        monkeypatch.setattr(joining, "connect", partial(raftkv.connect, retry_for_ms=0))
        with pytest.raises(NotDone, match=r"not valid for 'other\.test'"):
            await joining.status_of(members.settings(3), Resolved(f"other.test:{members.port}", IPS[1]), library_log(3))


@pytest.mark.long
@pytest.mark.parametrize("group", [1, 2])
async def test_a_fixed_id_joins_past_a_member_without_a_cluster(members, group):
    members.names.records["kv.test"] = [IPS[1], IPS[2]]
    async with members.waiting(1), members.founder(2):
        await members.wait_status(2, b"machine_version_effective", lambda version: version >= GROUPS_SINCE)
        async with members.open(3, node_id=3, cluster_group=group):
            await members.wait_status(3, b"voters", lambda voters: 3 in voters)


@pytest.mark.long
async def test_a_fixed_id_does_not_wait_for_silent_ports(members, caplog):
    """Such a member listens while it looks for its cluster, but does not answer. So do others that join with it."""
    async with members.founder(2):
        for rebuild in (False, True):
            with socket.create_server((IPS[1], members.peer_port)) as silent:
                async with members.open(3, node_id=3, cluster_rebuild=rebuild, cluster_learner=True):
                    silent.close()
                    await members.wait_status(3, b"learners", lambda learners: 3 in learners)
    assert "did not let us in" not in caplog.text
    assert "no answer" not in caplog.text


@pytest.mark.long
async def test_the_command_join_takes_such_a_name_and_may_be_repeated(members, caplog):
    async with members.founder(3), members.waiting(2), members.waiting(1):
        assert await members.call(1, "RAFT.CLUSTER", "JOIN", members.name) == b"OK"
        assert "member 1 knows no leader" in caplog.text, "it does not wait for its own reply"
        members.names.records["kv.test"] = [IPS[2], IPS[3]]
        assert await members.call(1, "RAFT.CLUSTER", "JOIN", members.name) == b"OK"


@pytest.mark.long
async def test_a_lone_member_finds_the_other_cluster_behind_the_name(members):
    async with members.founder(1), members.founder(2):
        status = await joining.status_of(members.settings(2), members.name, library_log(2))
        with pytest.raises(CommandError, match=f"{IPS[1]}:{members.peer_port} belongs to another cluster"):
            await joining.check_same_cluster(members.settings(2), [members.name], status.cluster_id, library_log(2))


@pytest.mark.long
async def test_a_further_shard_finds_shard_1_behind_the_name(members):
    async with members.founder(1), members.waiting(2):
        first_id = (await members.call(1, "RAFT.STATUS"))[b"cluster_id"].decode()
        found = await let_run_until(
            "shard 1 is found", lambda: joining.members_of_first_group(members.settings(2), first_id, library_log(2))
        )
    assert found == {1: f"{IPS[1]}:{members.peer_port}"}


async def test_a_replaced_member_finds_the_leader_behind_the_name(autojump_clock, monkeypatch):
    async def find_leader(_settings, address, _log):
        if str(address) != "127.0.0.2:1":
            raise NotDone("no leader")
        return address, SimpleNamespace(id=2, peer_addresses={}, cluster_id="a1", history="")

    NameServer({"kv.test": ["127.0.0.1", "127.0.0.2"]})
    monkeypatch.setattr(auto_joining, "find_leader", find_leader)
    settings = config.with_values({"cluster.join": "kv.test:1"}, "test")
    node, histories = SimpleNamespace(id=1, leader_id=None), SimpleNamespace(beginning=bytes, differing={})
    with pytest.raises(Removed), trio.move_on_after(60):
        await auto_joining.keep_place(settings, node, "a1", histories, library_log(1))


@pytest.mark.long
async def test_an_unused_ip_address_does_not_hide_why_a_member_cannot_join(members):
    async with members.waiting(1):
        with pytest.raises(NotDone, match=r"waits for RAFT\.CLUSTER INIT"):
            await joining.ask_to_join(members.settings(2, node_id=2), [members.name], 3, library_log(2))


# ---- the problem single_voter


@pytest.mark.slow
async def test_a_single_voter_expects_peers_as_long_as_the_name_has_several(members):
    async with members.open(1):
        await members.call(1, "RAFT.CLUSTER", "INIT")
        await members.wait_status(1, b"expects_peers", lambda expects: expects)
        members.names.records["kv.test"] = [IPS[1], "::1"]
        await members.wait_status(1, b"expects_peers", lambda expects: not expects)


@pytest.mark.parametrize(
    ("ips", "expects"), [([IPS[1], IPS[2], IPS[3], "::1", "::2"], False), ([*IPS.values(), "127.0.0.14"], True)]
)
async def test_members_of_other_shards_behind_the_name_do_not_count(ips, expects):
    NameServer({"kv.test": ips, "first.test": [IPS[1]]})
    frontend = SimpleNamespace(
        settings=config.with_values({"cluster.join": "kv.test:1"}, "test"),
        replica=SimpleNamespace(groups=SimpleNamespace(addresses={1: "first.test:1", 2: f"{IPS[2]}:1"})),
        links=SimpleNamespace(client_addresses={}),
    )
    assert await expected_peers._resolves_to_several(frontend) == expects

"""When a member says that its peers cannot reach it. No test dials an address outside of loopback."""

import socket
from contextlib import closing

import pytest

import raftkv
from raftkv import config
from raftkv.net.listeners import Listeners
from raftkv.runtime.joining import peer_addresses
from raftkv.runtime.joining.peer_addresses import LoopbackCheck, listens_elsewhere
from raftkv.runtime.reporting.logs import library_log
from raftkv.server.embed import local_members
from raftkv.settings import PeerSettings
from tests.support.embedding import FAST
from tests.support.name_server import NameServer
from tests.support.waiting import let_run_until

EVENT = "peer_port_on_loopback"
OWN = "192.0.2.1"
HOSTS = {
    "kv1": ["127.0.0.1"],
    "kv2": ["192.0.2.2"],
    "alias": ["127.0.1.1"],
    "all": [OWN, "192.0.2.2"],
    "dual-stack": [OWN, "2001:db8::1"],
}


@pytest.mark.parametrize(
    ("peer", "listed", "differs"),
    [
        ({"host": "10.0.0.9"}, "10.0.0.1:8001", True),
        ({"host": "10.0.0.1", "port": 8002}, "10.0.0.1:8001", True),
        ({"host": "10.0.0.1", "port": 801}, "10.0.0.1:8801", True),
        ({"host": "127.0.0.1"}, "10.0.0.1:8001", True),
        ({"host": "fd00::9"}, "[fd00::1]:8001", True),
        ({"host": "10.0.0.1"}, "10.0.0.1:8001", False),
        ({"host": "fd00:0::1"}, "[FD00::1]:8001", False),
        ({"host": "10.0.0.9", "advertise": "10.0.0.1:8001"}, "10.0.0.1:8001", False),
        ({"host": "10.0.0.9", "advertise": "10.0.0.8:8001"}, "10.0.0.1:8001", False),
        ({"host": "0.0.0.0"}, "10.0.0.1:8001", False),
        ({"host": "::"}, "10.0.0.1:8001", False),
        ({"host": "*"}, "10.0.0.1:8001", False),
        ({"host": "10.0.0.9"}, "0.0.0.0:8001", False),
        ({"host": "kv1"}, "10.0.0.1:8001", False),
        ({"host": "10.0.0.9"}, "kv1:8001", False),
        ({"host": "127.0.0.1"}, "localhost:8001", False),
        ({"host": "127.0.0.1", "port": 0}, "127.0.0.1:8001", False),
    ],
)
def test_only_two_ip_addresses_can_differ(peer, listed, differs):
    assert listens_elsewhere(PeerSettings(**peer), listed) == differs


def test_the_system_tells_which_addresses_it_has():
    assert peer_addresses._can_bind(socket.AF_INET, ("127.0.0.1", 0))
    assert not peer_addresses._can_bind(socket.AF_INET6, ("fe80::1", 0))  # a link-local address needs an interface


@pytest.fixture
def own_address(monkeypatch):
    """The machine that runs the tests may have any address."""
    monkeypatch.setattr(peer_addresses, "_can_bind", lambda _, address: address[0] == OWN)


async def warnings_of(caplog, others, **more):
    """Run the check twice, as two incarnations do."""
    NameServer(HOSTS)
    values = {"client.port": 0, "peer.port": 0} | {name.replace("_", ".", 1): each for name, each in more.items()}
    settings, check = config.with_values(values, "test"), LoopbackCheck()
    with closing(await Listeners.listen(settings)) as ports:
        for _ in range(2):
            await check.run(settings, ports, dict(enumerate([f"{OWN}:8001", *others], 1)), library_log(1))
        assert all(f"bound='127.0.0.1:{ports.peer_port}'" in text for text in caplog.messages)
    return caplog.messages


@pytest.mark.parametrize(
    ("others", "settings"),
    [
        (["192.0.2.2:8001", "192.0.2.3:8001"], {}),
        (["127.0.0.1:8002", "[2001:db8::3]:8001"], {}),
        (["kv2:8001"], {"peer_host": "kv1"}),
        (["not-started:8001"], {}),
        ([], {"cluster_join": "192.0.2.2:8001"}),
        ([], {"cluster_join": "all:8001"}),
    ],
)
@pytest.mark.usefixtures("own_address")
async def test_loopback_with_peers_elsewhere_causes_one_warning(caplog, others, settings):
    [warning] = await warnings_of(caplog, others, **settings)
    assert EVENT in warning
    assert "set peer.host" in warning


@pytest.mark.parametrize(
    ("others", "settings"),
    [
        ([], {}),
        (["127.0.0.1:8002", "127.0.0.3:8001", "localhost:8004", "[::1]:8005"], {}),
        (["kv1:8002", "alias:8003"], {}),
        ([], {"cluster_join": "localhost:7001,alias:7002"}),
        ([], {"cluster_join": f"{OWN}:7001"}),
        ([], {"cluster_join": "dual-stack:7001"}),
        (["192.0.2.2:8001"], {"peer_advertise": "192.0.2.1:8001"}),
        (["192.0.2.2:8001"], {"peer_host": "0.0.0.0"}),
    ],
)
@pytest.mark.usefixtures("own_address")
async def test_a_setup_that_works_causes_none(caplog, others, settings):
    assert await warnings_of(caplog, others, **settings) == []


@pytest.mark.slow
async def test_an_embedded_member_warns_at_its_start(tmp_path, caplog, monkeypatch):
    async def is_on_another_machine(host, _own_host):
        return host == "127.0.0.2"

    monkeypatch.setattr(peer_addresses, "_is_on_another_machine", is_on_another_machine)
    with local_members(2) as members:
        members[2] = members[2].replace("127.0.0.1", "127.0.0.2")
        async with raftkv.open_server(data=tmp_path, members=members, settings=FAST):
            [warning] = await let_run_until("it warns", lambda: [text for text in caplog.messages if EVENT in text])
    assert f"bound='{members[1]}'" in warning
    assert members[2] in warning

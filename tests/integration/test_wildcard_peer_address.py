"""A member does not join under an address that other machines cannot dial. No test gets as far as resolving a name."""

import pytest

from raftkv import config
from raftkv.errors import ConfigError
from raftkv.runtime.joining.joining import check_own_address
from tests.integration.cluster import Member, ReplyError, free_ports, wait_until
from tests.support.forked import run_raftkv

ELSEWHERE = "kv.invalid:8001"


def flags(tmp_path):
    """The address that `peer.host = "0.0.0.0"` would give, but the member listens only on loopback."""
    return "--peer-advertise", "0.0.0.0:8001", "--peer-trust-network", "true", "--data", str(tmp_path / "data")


@pytest.mark.processes
@pytest.mark.parametrize(
    "more", ["--id auto", *(pytest.param(each, marks=pytest.mark.long) for each in ("--id 2", "--id 2 --shard 2"))]
)
def test_a_member_without_data_exits_and_names_the_setting(tmp_path, more):
    port, peer_port = free_ports(2)
    code, told = run_raftkv(
        "serve", *more.split(), "--join", ELSEWHERE, "--port", port, "--peer-port", peer_port, *flags(tmp_path)
    )
    assert code == 2, told
    assert "peer.advertise" in " ".join(told.split())


@pytest.mark.processes
@pytest.mark.long
def test_a_waiting_member_refuses_both_commands(tmp_path):
    member = Member(2, *free_ports(2), tmp_path, ["--wait", "true", *flags(tmp_path)[:4]])
    member.start()
    try:
        wait_until("the member waits", member.has_begun)
        with member.client() as client:
            for command in (["JOIN", ELSEWHERE], ["INIT"]):
                with pytest.raises(ReplyError, match=r"peer\.advertise"):
                    client("RAFT.CLUSTER", *command)
            assert client("PING") == b"PONG"
    finally:
        member.kill()


@pytest.mark.parametrize(
    ("more", "addresses"), [({}, ["127.0.0.1:8002", "localhost:8003"]), ({"peer-advertise": "kv1:8001"}, [ELSEWHERE])]
)
def test_loopback_or_an_advertised_address_is_enough(more, addresses):
    wildcard = {"peer-host": "0.0.0.0", "peer-trust-network": "true", "id": "2", "join": ELSEWHERE}
    check_own_address(config.load(None, {}, wildcard | more), addresses)
    with pytest.raises(ConfigError, match=r"cannot dial 0\.0\.0\.0:8001"):
        check_own_address(config.load(None, {}, wildcard), [*addresses, ELSEWHERE])

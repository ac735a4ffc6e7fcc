"""Data and members of the last release, which accepted clocks, random numbers and data outside of fields."""

import os
import re

import pytest

from raftkv.replica.system.formats import NEWEST_FORMAT
from tests.faults.topology import check_out
from tests.integration.cluster import Cluster, ReplyError, wait_until
from tests.integration.test_old_releases import is_active
from tests.support.code_as_text import edited
from tests.support.forked import run_raftkv
from tests.support.releases import LAST_RELEASE, use_release

pytestmark = [pytest.mark.processes, pytest.mark.long]

OLD = "0.16.0"
NEWEST = f"data format {NEWEST_FORMAT}"
SHOP = """
import uuid, raftkv

class Shop(raftkv.Machine):
    orders: raftkv.Map[str, str]
    due: raftkv.Map[str, int]

    def __init__(self):
        self._lines = []

    @raftkv.write
    def order(self, name: str) -> str:
        self.orders[name] = name
        return self.orders[name]

    @raftkv.timer("due")
    def expire(self, name: str) -> None:
        del self.orders[name]

    @raftkv.read
    def get(self, name: str) -> str | None:
        return self.orders.get(name)
"""
STORE, EXPIRE = "self.orders[name] = name", "del self.orders[name]"
UUID = edited(SHOP, {STORE: "self.orders[name] = str(uuid.uuid4())"})
LIST = edited(SHOP, {STORE: f"{STORE}; self._lines.append(name)"})
LIST_AS_FIELD = edited(SHOP, {"    due:": "    lines: raftkv.Map[int, str]\n    due:"})
TIMER = edited(SHOP, {EXPIRE: "self._lines.append(name)"})


def deploy(cluster, directory, source):
    folder = directory / f"code{len(list(directory.glob('code*')))}"
    folder.mkdir()
    (folder / "app.py").write_text(source)
    for member in cluster:
        member.env["PYTHONPATH"] = str(folder)
    return os.environ | {"PYTHONPATH": str(folder)}


def ask(cluster, line):
    with cluster.wait_leader().client() as client:
        return client(*line.split())


def test_old_data_of_a_class_with_random_numbers_opens_and_its_writes_work(tmp_path):
    cluster = Cluster(tmp_path, 1, "--machine", "app:Shop")
    [member] = cluster
    env = deploy(cluster, tmp_path, UUID)
    member.checkout = check_out(OLD)
    with cluster:
        stored = ask(cluster, "order a")
        assert member.terminate() == 0
        status, output = run_raftkv("check-code", member.data, "--machine", "app:Shop", env=env)
        assert status == 0, output
        member.checkout = None
        member.start()
        wait_until("the upgrade is finalized", lambda: member.status() and is_active(member, NEWEST))
        assert ask(cluster, "get a") == stored
        assert ask(cluster, "order b") == ask(cluster, "get b")


@pytest.mark.parametrize("source", [pytest.param(LIST, id="list"), pytest.param(TIMER, id="timer")])
def test_old_data_opens_and_check_code_gives_the_refusal_of_the_member(tmp_path, source):
    cluster = Cluster(tmp_path, 1, "--machine", "app:Shop")
    [member] = cluster
    env = deploy(cluster, tmp_path, source)
    member.checkout = check_out(OLD)
    with cluster:
        stored = ask(cluster, "order a")
        member.kill()
        status, output = run_raftkv("check-code", member.data, "--machine", "app:Shop", env=env | {"COLUMNS": "999"})
        assert status == 1
        [problem] = re.findall(r"problem: (\S+app\.py:\d+ .*)", output)

        member.checkout = None
        member.start()
        if source is TIMER:
            assert member.wait_exit(60) == 2
        else:
            assert ask(cluster, "get a") == stored
            with pytest.raises(ReplyError, match=re.escape(problem)):
                ask(cluster, "order b")
            assert member.terminate() == 0
        assert problem in member.log_text()

        deploy(cluster, tmp_path, LIST_AS_FIELD)
        member.start()
        assert ask(cluster, "get a") == stored
        assert ask(cluster, "order b") == ask(cluster, "get b")


def test_a_held_upgrade_verifies_and_can_be_rolled_back(tmp_path):
    cluster = Cluster(tmp_path, 3, "--machine", "app:Shop")
    deploy(cluster, tmp_path, SHOP)
    for member in cluster:
        use_release(member, check_out(LAST_RELEASE))
    with cluster:
        session, names = ask(cluster, "RAFT.SESSION OPEN"), []
        for checkout in (None, check_out(LAST_RELEASE)):
            for member in cluster:
                assert member.terminate() == 0
                use_release(member, checkout)
                member.start()
                cluster.wait_linked()
                names.append(f"n{len(names)}")
                ask(cluster, f"RAFT.ONCE {session} {len(names)} order {names[-1]}")
                cluster.wait_equal()
                status, output = run_raftkv("member", "verify", "--at", f":{member.port}")
                assert status == 0, output
        assert [ask(cluster, f"get {name}").decode() for name in names] == names


def test_members_and_replays_get_the_same_order_of_a_set(tmp_path):
    cluster = Cluster(tmp_path, 3, "--machine", "app:Shop")
    env = deploy(cluster, tmp_path, edited(SHOP, {STORE: "self.orders[name] = ''.join(set(name))"}))
    for member in cluster:
        member.env["PYTHONHASHSEED"] = "random"
    with cluster:
        ask(cluster, "order abcdefghijklmnopqrstuvwxyz")
        cluster.wait_equal()
        status, output = run_raftkv("member", "verify", "--at", f":{member.port}")
        assert status == 0, output
    status, output = run_raftkv("check-code", member.data, "--machine", "app:Shop", env=env | member.env)
    assert status == 0, output

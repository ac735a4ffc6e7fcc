"""When a pod begins a cluster, and when it may stop. The API server and the other pods are stand-ins here;
`make test-kubernetes` has real ones."""

import base64
import os
import ssl
from contextlib import suppress
from functools import partial
from types import SimpleNamespace
from urllib.error import HTTPError

import pytest
import trio
import trustme

from raftkv import config
from raftkv.cli.kubernetes import api, begin, copies, secrets, start, stop
from raftkv.cli.kubernetes import pod as pods
from raftkv.client.status import read_status
from raftkv.datadir import data_directory
from raftkv.errors import InvalidRequest, NotDone
from raftkv.runtime.reporting.logs import library_log
from raftkv.runtime.security.certificates import make_contexts
from raftkv.storage.files import Files
from tests.support.receiver import Receiver

pytestmark = pytest.mark.slow

EMPTY = {b"cluster_id": b"", b"unusable_data": 0}


class Api(api.Api):
    def __init__(self):
        super().__init__("db")
        self.objects, self.scale, self.error = {"configmaps": {}, "secrets": {}}, 3, None

    def _ask(self, _group, path, patch=None):
        if self.error:
            raise self.error
        if path.endswith("/scale"):
            return {"spec": {"replicas": self.scale} if self.scale else {}}
        data = self.objects[path.partition("/")[0]]
        data |= patch["data"] if patch else {}
        return {"metadata": {"resourceVersion": "1"}, "data": dict(data)}


class Pod(pods.Pod):
    def __init__(self):
        super().__init__()
        self.api, self.answers, self.ready, self.sent = Api(), {2: EMPTY, 3: EMPTY}, set(), []
        self.secret_api = self.api

    async def statuses(self, ordinals):
        return {ordinal: read_status(self.answers[ordinal]) for ordinal in ordinals if ordinal in self.answers}

    async def call(self, *args):
        self.sent.append(args)

    def is_ready(self, peer_address):
        return peer_address in self.ready


def address(ordinal):
    return f"db-{ordinal}.db-members.default.svc:8001"


@pytest.fixture
def make_pod(tmp_path, monkeypatch):
    monkeypatch.setattr(pods, "open_log", lambda *_: library_log(0))

    def make(ordinal=1):
        variables = {"NODE_ID": "auto", "CLUSTER_JOIN": address(1), "PEER_ADVERTISE": address(ordinal)}
        for name, value in (variables | {"NODE_DATA_DIR": tmp_path / "data", "TLS_CERT_FILE": tmp_path}).items():
            monkeypatch.setenv(f"RAFTKV_{name}", str(value))
        return Pod()

    return make


def prepare(pod):
    return trio.run(start._try_to_prepare, pod)


def test_the_commands_work_only_in_a_pod(monkeypatch):
    monkeypatch.delenv("RAFTKV_PEER_ADVERTISE", raising=False)
    with pytest.raises(InvalidRequest, match="only in a pod"):
        pods.Pod()


def test_pod_1_begins_the_cluster_and_then_needs_no_api_server(make_pod):
    pod = make_pod()
    prepare(pod)
    began = pod.stored()
    assert pod.api.record().cluster_id == began.cluster_id != ""
    pod.api.error = NotDone("away")
    prepare(pod)
    assert pod.stored() == began


@pytest.mark.parametrize("reason", ["pod 2", "group 2", "noted", "data", "damaged data", "archive"])
def test_no_second_cluster_begins(make_pod, monkeypatch, reason):
    monkeypatch.setenv("RAFTKV_BACKUP_DIRECTORY", "archive")
    monkeypatch.setattr(start, "archives_in", lambda *_: ["one"] if reason == "archive" else [])
    monkeypatch.setenv("RAFTKV_CLUSTER_GROUP", "2" if reason == "group 2" else "1")
    pod = make_pod(2 if reason == "pod 2" else 1)
    if reason == "noted":
        pod.api.note_cluster("old")
    pod.answers[3] = EMPTY | {"data": {b"cluster_id": b"old"}, "damaged data": {b"unusable_data": 1}}.get(reason, {})
    prepare(pod)
    assert pod.stored() is None


@pytest.mark.parametrize("group", [1, 2])
def test_no_new_cluster_begins_beside_other_groups(make_pod, monkeypatch, group):
    monkeypatch.setenv("RAFTKV_CLUSTER_GROUP", str(group))
    pod = make_pod()
    start._note(pod, "old", [1, 2])
    monkeypatch.setattr(begin, "Pod", lambda: pod)
    with pytest.raises(InvalidRequest, match="the other shards do not belong"):
        begin.anew("", "", None, True)
    assert pod.stored() is None


@pytest.fixture
def look_once(monkeypatch, autojump_clock):
    async def at_once(work):
        return work()

    async def look(pod, **fields):
        status = {"role": "leader", "leader": 1, "cluster_id": "c", "peers": [], **fields}
        with trio.move_on_after(1.5 * start.LOOK_S):
            await start._look_after(pod, SimpleNamespace(inspect=status.copy), pod.log)

    monkeypatch.setattr(start, "_in_thread", at_once)
    return look


@pytest.mark.long
async def test_the_leader_notes_the_groups_only_if_there_have_been_several(make_pod, look_once):
    pod, noted = make_pod(), []
    for fields in ({}, {"groups": [{"group": 1}, {"group": 2}]}, {}):
        await look_once(pod, **fields)
        noted.append(pod.api.objects["configmaps"].get("groups"))
    assert noted == [None, "1 2", "1"]


def test_pod_1_waits_for_a_pod_that_may_have_data(make_pod):
    pod = make_pod()
    del pod.answers[3]
    with pytest.raises(NotDone, match="no answer from db-3"):
        prepare(pod)
    assert pod.stored() is None


@pytest.mark.parametrize("what", ["cluster", "member"])
def test_a_volume_that_was_given_up_does_not_serve_again(make_pod, what):
    pod = make_pod()
    prepare(pod)
    old = pod.stored()
    pod.api.note_new_beginning(*(("new", []) if what == "cluster" else (old.cluster_id, [str(old.member_id)])))
    prepare(pod)
    assert pod.stored() is None
    assert "IDENTITY" in os.listdir(f"{pod.data_dir}/rebuilt-last")


@pytest.mark.parametrize(("replicas", "comes_back"), [(3, True), (2, False)])
def test_only_pods_up_to_replicas_come_back(make_pod, replicas, comes_back):
    prepare(make_pod())
    pod = make_pod(3)
    data_directory.mark_removed(Files(), pod.data_dir, data_directory.Removal(1, "old", 0))
    pod.api.scale = replicas
    assert prepare(pod) == comes_back


@pytest.mark.parametrize(("replicas", "removed"), [(3, [4]), (5, []), (0, [])])
def test_the_leader_removes_silent_members_only_if_they_were_scaled_away(make_pod, replicas, removed):
    pod = make_pod()
    pod.api.scale = replicas
    peers = [{"id": at, "address": address(at), "connected": at in (2, 5)} for at in (2, 3, 4, 5)]
    peers.append({"id": 9, "address": "other-9.example.com:8001", "connected": 0})
    trio.run(start._remove_lost_pods, pod, read_status({"peers": peers}).peers)
    assert pod.sent == [("RAFT.NODE", "REMOVE", member) for member in removed]


@pytest.mark.parametrize(
    ("voters", "ready", "replicas", "outcome"),
    [
        (3, (1, 2), 3, "stops"),
        (3, (2,), 3, "waits"),
        (5, (1, 2, 4), 5, "stops"),
        (3, (2,), 0, "stops"),
        (3, (1, 2), 2, "leaves"),
        (3, (2,), api.Gone("deleted"), "stops"),
        (3, (2,), NotDone("away"), "waits"),
        (3, (1, 2), NotDone("away"), "stops"),
    ],
)
async def test_pod_3_stops_only_when_the_others_do_not_need_it(
    make_pod, autojump_clock, voters, ready, replicas, outcome
):
    pod, members = make_pod(3), range(1, voters + 1)
    pod.api.scale, pod.api.error = (3, replicas) if isinstance(replicas, Exception) else (replicas, None)
    pod.ready = set(map(address, ready))
    peers = [{b"id": at, b"address": address(at).encode()} for at in members if at != 3]
    status = {b"id": 3, b"cluster_id": b"c", b"leader": 2, b"voters": [*members], b"quorum": voters // 2 + 1}
    pod.answers[3] = status | {b"peers": peers}
    with trio.move_on_after(60) as waiting:
        await stop._wait(pod)
    assert ("waits" if waiting.cancelled_caught else "leaves" if pod.sent else "stops") == outcome


@pytest.fixture
def server(tmp_path, monkeypatch):
    """The API server, as the init container of pod 1 sees it."""
    server = Api()
    monkeypatch.setattr(secrets, "Api", lambda _name: server)
    monkeypatch.setattr(secrets, "DATA_DIR", str(tmp_path / "data"))
    monkeypatch.setattr(secrets.socket, "gethostname", lambda: "db-1")
    return server


def test_the_secret_is_filled_once_with_a_certificate_that_members_can_use(tmp_path, server):
    secrets.fill_secret(tmp_path, True, "*.db-members.default.svc,db")
    first = dict(server.objects["secrets"])
    secrets.fill_secret(tmp_path, True, "db")
    assert server.objects["secrets"] == first
    for name, text in first.items():
        (tmp_path / name).write_bytes(base64.b64decode(text))
    server.error = NotDone("away")
    secrets.fill_secret(tmp_path, True, "db")
    files = {"cert_file": "tls.crt", "key_file": "tls.key", "ca_cert_file": "ca.crt"}
    values = {f"tls.{name}": str(tmp_path / file) for name, file in files.items()} | {"tls.members": "required"}
    assert make_contexts(config.with_values(values, "test").tls) is not None


def test_a_starting_pod_restores_an_erased_secret(tmp_path, server):
    secrets.fill_secret(tmp_path, True, "db")
    first, server.objects["secrets"] = server.objects["secrets"], {}
    secrets.fill_secret(tmp_path, True, "db")
    assert server.objects["secrets"] == first


def test_a_pod_with_data_generates_no_password(tmp_path, server, make_pod, monkeypatch):
    monkeypatch.setattr(secrets, "WRITE_BACK_S", 0)
    prepare(make_pod())
    with pytest.raises(InvalidRequest, match="kubectl patch secret db"):
        secrets.fill_secret(tmp_path, True, "db")
    assert server.objects["secrets"] == {}


def test_a_new_pod_waits_for_the_others_to_restore_the_secret(tmp_path, server, monkeypatch):
    def another_pod_writes(_seconds):
        server.objects["secrets"].setdefault("password", "old")

    monkeypatch.setattr(secrets.socket, "gethostname", lambda: "db-4")
    monkeypatch.setattr(secrets, "time", SimpleNamespace(monotonic=lambda: 0, sleep=another_pod_writes))
    secrets.fill_secret(tmp_path, True, "")
    assert server.objects["secrets"] == {"password": "old"}


@pytest.mark.long
async def test_a_running_pod_restores_the_latest_entries(tmp_path, make_pod, look_once):
    pod, record = make_pod(), {"cluster": "c", "groups": "1 2", "given-up": "7 b"}
    (tmp_path / "secrets.json").write_text("corrupt")
    for configmap, secret in ((record, {"password": "old"}), (record, {"password": "new"}), ({}, {})):
        pod.api.objects = {"configmaps": dict(configmap), "secrets": secret}
        await look_once(pod, role="follower")
    assert pod.api.objects == {"configmaps": record, "secrets": {"password": "new"}}


@pytest.mark.parametrize("order", [("old", "new"), ("new", "old")])
def test_an_outdated_copy_revives_no_cluster_that_was_given_up(tmp_path, order):
    server = Api()
    for cluster in ("old", "new"):
        (tmp_path / cluster).mkdir()
        server.note_new_beginning(cluster, [])
        copies.sync_record(server, f"{tmp_path}/{cluster}/data")
    server.objects["configmaps"].clear()
    for cluster in order:
        copies.sync_record(server, f"{tmp_path}/{cluster}/data")
    assert server.record() == api.Record("new", ["old"], [1])


@pytest.mark.parametrize(("leader", "event"), [(None, "cluster_down"), (7, "leader_unreachable")])
async def test_a_pod_offers_a_recovery_only_if_no_other_pod_knows_a_leader(make_pod, leader, event):
    pod, logged = make_pod(3), []
    pod.answers[2] = {b"cluster_id": b"c", b"leader": leader}
    pod.log = SimpleNamespace(
        **dict.fromkeys(("error", "warning"), lambda name, to_do, **_: logged.append((name, "begin" in str(to_do))))
    )
    await start._explain_no_leader(pod, False)
    assert logged == [(event, leader is None)]


async def test_a_pod_with_another_ca_offers_no_recovery(tmp_path, make_pod, monkeypatch, nursery):
    async def shake_hands(stream):
        with suppress(trio.BrokenResourceError):
            await stream.do_handshake()

    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    trustme.CA().issue_cert("db").configure_cert(context)
    [listener] = await nursery.start(partial(trio.serve_ssl_over_tcp, shake_hands, 0, context, host="127.0.0.1"))
    port = listener.transport_listener.socket.getsockname()[1]
    make_pod(3)
    own = tmp_path / "own.pem"
    own.write_bytes(b"".join(secrets.new_certificate(["db"]).values()))
    for name, value in {"CERT_FILE": own, "CA_CERT_FILE": own, "MEMBERS": "required"}.items():
        monkeypatch.setenv(f"RAFTKV_TLS_{name}", str(value))
    monkeypatch.setenv("RAFTKV_PEER_HANDSHAKE_TIMEOUT_MS", "60000")
    monkeypatch.setattr(pods, "ANSWER_S_MAX", 60)
    monkeypatch.setattr(pods, "Api", lambda _name: Api())
    monkeypatch.setattr(pods.Pod, "_address_of", lambda *_: f"127.0.0.1:{port}")

    with pytest.raises(NotDone, match=r"TLS handshake fails with db-1 \(no authority"):
        await trio.to_thread.run_sync(begin.anew, "", "", None, True)
    pod, events = pods.Pod(), []
    pod.log = SimpleNamespace(error=lambda event, **_: events.append(event))
    await start._explain_no_leader(pod, False)
    assert events == ["handshake_failed"]


def test_a_response_with_an_error_status_is_closed():
    with Receiver() as without_get, pytest.raises(HTTPError) as raised:
        api.open_directly(without_get.url)
    assert raised.value.closed

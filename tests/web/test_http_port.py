"""The HTTP port of a real member: what unauthenticated clients may ask, what the dashboard may ask, and who else may
not."""

import http.client
import json
import socket
from collections.abc import AsyncIterator, Callable
from contextlib import aclosing, asynccontextmanager, closing
from functools import partial
from importlib.metadata import version
from itertools import count
from pathlib import Path
from typing import Any, NamedTuple

import pytest
import redis
import trio

import raftkv
from raftkv.datadir.backup import examine
from raftkv.errors import RaftkvError
from raftkv.replica.snapshots.manager import Snapshots
from raftkv.settings import ClientSettings, HttpSettings, Settings
from raftkv.web import console, http_port
from raftkv.web.console import Login, Refusal, _decoded, is_own_name
from raftkv.web.download import Download
from tests.hostile import unauthenticated_http
from tests.support.certificates import CertificateAuthority
from tests.support.ports import free_ports
from tests.support.waiting import let_run_until


class Answer(NamedTuple):
    status: int
    body: bytes
    headers: dict[str, str]

    @property
    def json(self) -> Any:
        return json.loads(self.body)


Ask = Callable[..., Any]


@asynccontextmanager
async def member(data: Path, **settings: object) -> AsyncIterator[tuple[raftkv.EmbeddedServer, Ask]]:
    """A member, and a function that asks its HTTP port."""
    [port] = free_ports(1)
    given = {"http.port": port} | {name.replace("_", ".", 1): value for name, value in settings.items()}
    async with raftkv.open_server(data=data, settings=given) as server:
        await server.await_leader()

        def ask(path: str, method: str = "GET", body: object = None, **headers: str) -> Answer:
            connection = http.client.HTTPConnection("127.0.0.1", port, timeout=20)
            spelled = {name.replace("_", "-"): value for name, value in headers.items()}
            data = None if body is None else body if isinstance(body, bytes) else json.dumps(body).encode()
            connection.request(method, path, data, spelled)
            answer = connection.getresponse()
            found = Answer(answer.status, answer.read(), {name.lower(): text for name, text in answer.getheaders()})
            connection.close()
            return found

        async def ask_in_thread(*args: Any, **headers: str) -> Answer:
            return await trio.to_thread.run_sync(partial(ask, *args, **headers))

        ask_in_thread.port = port
        yield server, ask_in_thread


async def log_in(ask: Ask, password: str = "", user: str = "") -> dict[str, str]:
    answer = await ask("/api/login", "POST", {"user": user, "password": password})
    assert answer.status == 200, answer
    return {"X_Raftkv_Token": answer.json["token"]}


async def command(server: raftkv.EmbeddedServer, line: str) -> None:
    """Send a command as the user default, who has no password."""
    with redis.Redis(port=server.port or 0) as admin:
        await trio.to_thread.run_sync(admin.execute_command, *line.split())


async def test_machines_ask_without_a_login(tmp_path: Path) -> None:
    async with member(tmp_path, client_requirepass="secret") as (server, ask):
        await server.write("SET", "a", "1")
        assert (await ask("/livez")).body == b"ok\n"
        assert (await ask("/readyz")).status == 200
        metrics = await ask("/metrics")
        lines = metrics.body.decode().splitlines()
        assert metrics.headers["content-type"].startswith("text/plain; version=0.0.4")
        assert 'raftkv_commands_total{command="set"} 1' in lines
        assert 'raftkv_keys{db="db0"} 1' in lines
        assert {"raftkv_has_leader 1", "raftkv_is_leader 1"} <= set(lines)
        names = [line.split()[2] for line in lines if line.startswith("# TYPE")]
        assert len(names) == len(set(names))
        assert (await ask("/metrics", "POST")).status == 405
        assert (await ask("/x")).status == 404
        assert (await ask("/livez", "HEAD")).body == b""


async def test_the_page_needs_the_password(tmp_path: Path) -> None:
    async with member(tmp_path, client_requirepass="secret") as (_, ask):
        assert b"<title>raftkv" in (await ask("/")).body
        assert (await ask("/api/access")).json == {"needs_password": True}
        assert (await ask("/api/state")).status == 401
        assert (await ask("/api/login", "POST", {"password": ""})).status == 401
        wrong = await ask("/api/login", "POST", {"password": "wrong"})
        assert (wrong.status, wrong.json["error"].split()[0]) == (401, "WRONGPASS")
        token = await log_in(ask, "secret")
        state = (await ask("/api/state", **token)).json
        assert [each["status"]["role"] for each in state["members"]] == ["leader"]
        assert (await ask("/api/state", X_Raftkv_Token="0" * 64)).status == 401


@pytest.mark.long
async def test_the_page_gets_version_free_disk_and_events(tmp_path: Path) -> None:
    async with member(tmp_path) as (server, ask):
        token = await log_in(ask)
        for line in ("SET a 1", "RAFT.SNAPSHOT NOW", "FLUSHALL"):
            await command(server, line)
        wanted = {"Member 1 leads in term 1", "Member 1 took a snapshot", "A client of member 1 sent FLUSHALL"}
        with trio.fail_after(60):
            while True:
                [own] = (await ask("/api/state", **token)).json["members"]
                if {event["text"] for event in own["status"]["events"]} >= wanted and "disk_free_bytes" in own["info"]:
                    break
        assert own["info"]["raftkv_version"] == version("raftkv")


@pytest.mark.long
async def test_the_page_gets_the_members_of_all_groups_and_no_backup_of_one(tmp_path: Path) -> None:
    first, second = free_ports(2)
    async with member(tmp_path / "1", peer_port=first) as (server, ask):
        token = await log_in(ask)

        async def shows_both() -> bool:
            members = (await ask("/api/state", **token)).json["members"]
            return [each.get("status", {}).get("group") for each in members] == [1, 2]

        settings = {"peer.port": second, "cluster.group": 2, "cluster.join": f"127.0.0.1:{server.port}"}
        async with raftkv.open_server(data=tmp_path / "2", id=2, settings=settings):
            await let_run_until("it shows both groups", shows_both)
            assert not (await ask("/api/state", **token)).json["may"]["backup"]
            refused = await ask("/api/backup", "POST", {}, **token)
            assert (refused.status, "raftkv backup" in refused.json["error"]) == (409, True)


async def test_the_page_gets_the_verdict_and_the_keys_that_its_user_may_read(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr("raftkv.web.console.SAMPLE_MS", 1)
    monkeypatch.setattr("raftkv.web.console.PATIENCE_MS", 20_000)
    async with member(tmp_path) as (server, ask):
        await command(server, "MSET app:<b> 1 secret 2")
        await command(server, "ACL SETUSER ops on >p +@all ~app:*")
        assert (await ask("/api/top-keys", "POST", {})).status == 401
        token = await log_in(ask, "p", "ops")
        assert [each["key"] for each in (await ask("/api/top-keys", "POST", {}, **token)).json["big"]] == ["app:<b>"]
        await command(server, "CONFIG SET maxmemory 1mb")

        async def is_full() -> bool:
            health = (await ask("/api/state", **token)).json["health"]
            return health["verdict"] == "critical" and health["problems"][0]["kind"] == "memory_full"

        await let_run_until("the page names the full memory", is_full)
        assert (await ask("/api/state", **token)).json["upgrade"]["summary"] == []


async def test_users_may_do_there_what_they_may_do_elsewhere(tmp_path: Path) -> None:
    async with member(tmp_path, client_requirepass="secret") as (server, ask):
        with redis.Redis(port=server.port or 0, password="secret") as admin:
            rules = ("on", ">p", "+@all", "-@admin", "+slowlog", "~*", "&*")
            await trio.to_thread.run_sync(admin.execute_command, "ACL", "SETUSER", "viewer", *rules)
        answer = await ask("/api/login", "POST", {"user": "viewer", "password": "p"})
        token = {"X_Raftkv_Token": answer.json["token"]}
        may = (await ask("/api/state", **token)).json["may"]
        assert may == {"transfer": False, "backup": False, "slow": True, "top_keys": False}
        assert "NOPERM" in (await ask("/api/top-keys", "POST", {}, **token)).json["gaps"][0]
        refused = await ask("/api/backup", "POST", {}, **token)
        assert refused.status != 200
        assert "NOPERM" in refused.json["error"]


async def test_a_wrong_password_is_refused_if_the_default_user_needs_none(tmp_path: Path) -> None:
    async with member(tmp_path) as (_, ask):
        wrong = await ask("/api/login", "POST", {"user": "operator", "password": "wrong"})
        assert (wrong.status, wrong.json["error"].split()[0]) == (401, "WRONGPASS")
        state = (await ask("/api/state", **await log_in(ask))).json
        assert state["may"] == {"transfer": True, "backup": True, "slow": True, "top_keys": True}


async def test_only_a_refused_user_is_asked_for_a_password(tmp_path: Path) -> None:
    async with member(tmp_path, client_clients_max=1) as (server, ask):
        with redis.Redis(port=server.port or 0) as only:
            await trio.to_thread.run_sync(only.ping)
            assert (await ask("/api/login", "POST", {})).status == 502


@pytest.mark.parametrize(
    ("client_address", "host", "port", "url"),
    [
        ("127.0.0.1:7001", "127.0.0.1", "9001", "http://127.0.0.1:9001/"),
        ("kv1:7001", "0.0.0.0", "9001", "http://kv1:9001/"),
        ("[fd00::1]:7001", "::", "9001", "http://[fd00::1]:9001/"),
        ("kv1:7001", "10.0.0.7", "9001", "http://10.0.0.7:9001/"),
        ("kv1:7001", "127.0.0.1", "9001", None),
        ("kv1:7001", "0.0.0.0", "0", None),
    ],
)
def test_the_address_of_another_dashboard(client_address: str, host: str, port: str, url: str | None) -> None:
    assert console.dashboard_url(client_address, {"http_host": host, "http_port": port}) == url
    assert console.dashboard_url(client_address, {}) is None  # 0.16.0


async def test_who_may_not_see_the_state_has_to_log_in_as_somebody_else(tmp_path: Path) -> None:
    async with member(tmp_path) as (server, ask):
        token = await log_in(ask)
        assert (await ask("/api/access")).json == {"needs_password": False}
        await command(server, "ACL SETUSER default reset on nopass +ping")
        assert (await ask("/api/access")).json == {"needs_password": True}
        for refused in (await ask("/api/login", "POST", {}), await ask("/api/state", **token)):
            assert (refused.status, refused.json["error"].split()[0]) == (401, "NOPERM")


@pytest.mark.slow
async def test_a_proxy_does_not_switch_protected_mode_off(tmp_path: Path) -> None:
    signs = [{"X_Forwarded_For": "203.0.113.7"}, {"Forwarded": "for=203.0.113.7"}, {"Host": "203.0.113.1"}]
    async with member(tmp_path) as (server, ask):
        token = await log_in(ask)
        for sign in signs:
            for refused in (await ask("/api/login", "POST", {}, **sign), await ask("/api/state", **token, **sign)):
                assert (refused.status, "protected mode" in refused.json["error"]) == (403, True)
            assert (await ask("/livez", **sign)).status == 200
        await command(server, "CONFIG SET requirepass secret")
        assert (await ask("/api/state", **token)).status == 401
        for sign in signs:
            assert (await ask("/api/login", "POST", {"password": "secret"}, **sign)).status == 200


@pytest.mark.slow
@pytest.mark.parametrize(("is_protected", "status"), [(True, 403), (False, 200)])
async def test_names_for_a_proxy_need_a_password(tmp_path: Path, is_protected: bool, status: int) -> None:
    async with member(tmp_path, http_names="db.example", client_protected_mode=is_protected) as (_, ask):
        assert (await ask("/api/login", "POST", {})).status == status


@pytest.mark.slow
async def test_a_user_ends_no_sessions_of_others(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(console, "SESSIONS_MAX", 3)
    async with member(tmp_path) as (server, ask):
        await command(server, "ACL SETUSER other on >p +@all")
        tokens = [await log_in(ask), *[await log_in(ask, "p", "other") for _ in range(4)]]
        assert [(await ask("/api/state", **token)).status for token in tokens] == [200, 401, 401, 200, 200]


@pytest.mark.slow
async def test_how_a_session_ends(tmp_path: Path) -> None:
    async with member(tmp_path) as (server, ask):
        for rule, status in (("-get", 200), ("off", 401), ("resetpass >new", 401)):
            await command(server, "ACL SETUSER other reset on >p +@all")
            token = await log_in(ask, "p", "other")
            await command(server, f"ACL SETUSER other {rule}")
            assert (await ask("/api/state", **token)).status == status, rule
        token = await log_in(ask)
        assert (await ask("/api/logout", "POST", {}, **token)).status == 200
        assert (await ask("/api/state", **token)).status == 401


@pytest.mark.slow
async def test_an_idle_page_loses_its_connections_and_keeps_its_login(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr(console, "IDLE_MS", 50)
    async with member(tmp_path) as (server, ask):
        token = await log_in(ask)
        with redis.Redis(port=server.port or 0) as admin:

            async def is_alone() -> bool:
                return len(await trio.to_thread.run_sync(admin.client_list)) == 1

            await let_run_until("the page's connection is closed", is_alone)
        monkeypatch.undo()
        assert (await ask("/api/state", **token)).status == 200


async def test_slow_commands_need_their_right_and_have_no_hidden_characters(tmp_path: Path) -> None:
    async with member(tmp_path, log_slow_us_min=0) as (server, ask):
        await command(server, "ACL SETUSER monitor on >p +info +raft.status +raft.history")
        await command(server, "SET card \u202e4111")
        [seen] = (await ask("/api/state", **await log_in(ask))).json["members"]
        assert ["SET", "card", "\\u202e4111"] in [each["words"] for each in seen["slow"]]
        state = (await ask("/api/state", **await log_in(ask, "p", "monitor"))).json
        assert (state["may"]["slow"], state["members"][0]["slow"]) == (False, [])


async def test_other_web_pages_can_do_nothing(tmp_path: Path) -> None:
    async with member(tmp_path) as (_, ask):
        token = await log_in(ask)
        assert (await ask("/api/transfer", "POST", {"to": 1}, Origin="http://evil.example", **token)).status == 403
        assert (await ask("/api/login", "POST", {}, Host="evil.example")).status == 403
        assert (await ask("/api/login", "POST", {}, Origin="null")).status == 403
        page = await ask("/")
        assert "access-control-allow-origin" not in page.headers
        assert "frame-ancestors 'none'" in page.headers["content-security-policy"]


async def test_a_backup_is_fetched_once(tmp_path: Path) -> None:
    async with member(tmp_path / "data") as (server, ask):
        await server.write("SET", "a", "1" * 100_000)
        token = await log_in(ask)
        taken = (await ask("/api/backup", "POST", {}, **token)).json
        assert (await ask("/api/download", **token)).json == {"is_sent": False}
        fetched = await ask(taken["address"])
        assert (await ask("/api/download", **token)).json == {"is_sent": True}
        assert len(fetched.body) == taken["bytes"]
        assert fetched.headers["content-disposition"].startswith('attachment; filename="raftkv-')
        assert (await ask(taken["address"])).status == 404
        path = tmp_path / "backup"
        path.write_bytes(fetched.body)
        assert examine(str(path), lambda _: None).meta.index == taken["index"]


async def test_the_page_is_refreshed_during_a_long_backup(tmp_path: Path, monkeypatch) -> None:
    has_begun = trio.Event()
    monkeypatch.setattr(Snapshots, "outcome_of", lambda *_: has_begun.set())
    async with member(tmp_path) as (_, ask), trio.open_nursery() as nursery:
        token = await log_in(ask)
        nursery.start_soon(partial(ask, "/api/backup", "POST", {}, **token))
        await has_begun.wait()
        assert (await ask("/api/state", **token)).status == 200
        monkeypatch.undo()


async def test_a_download_fails_if_it_is_cancelled_or_never_begins(monkeypatch) -> None:
    async def read(_commands) -> list[bytes]:
        return [b"x" * 1000]

    monkeypatch.setattr("raftkv.web.download.BEGIN_MS", 0)
    download = Download(7, 3000)
    with pytest.raises(RaftkvError, match="only 0 of 3,000 bytes"):
        download.poll()
    async with aclosing(download.chunks(read)) as chunks:
        await anext(chunks)
        await anext(chunks)
        assert not download.poll()
    with pytest.raises(RaftkvError, match="only 1,000 of 3,000 bytes"):
        download.poll()


@pytest.mark.long
async def test_a_member_without_a_quorum_gives_no_backup(tmp_path: Path) -> None:
    first, second = free_ports(2)
    async with member(tmp_path / "1", peer_port=first, raft_no_leader_wait_ms=200) as (server, ask):
        token = await log_in(ask)

        async def both_vote() -> bool:
            members = (await ask("/api/state", **token)).json["members"]
            return [each.get("status", {}).get("voters") for each in members] == [[1, 2], [1, 2]]

        settings = {"peer.port": second, "cluster.join": f"127.0.0.1:{server.port}"}
        async with raftkv.open_server(data=tmp_path / "2", id=2, settings=settings):
            await let_run_until("both members vote", both_vote)
            assert (await ask("/api/backup", "POST", {}, **token)).status == 200
        refused = await ask("/api/backup", "POST", {}, **token)
        assert (refused.status, "no quorum has confirmed" in refused.json["error"]) == (409, True)


async def test_errors_of_the_cluster_reach_the_page(tmp_path: Path) -> None:
    async with member(tmp_path) as (_, ask):
        token = await log_in(ask)
        answer = await ask("/api/transfer", "POST", {"to": 7}, **token)
        assert answer.status in (409, 502)
        assert "7" in answer.json["error"]
        assert (await ask("/api/transfer", "POST", b"{", **token)).status == 400
        assert (await ask("/api/nothing", **token)).status == 404


@pytest.mark.slow
async def test_unauthenticated_clients_cannot_take_all_room(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async with member(tmp_path) as (_, ask):
        assert (await ask("/livez", "POST", b"x" * (http_port.BODY_BYTES_MAX + 1))).status == 413
        assert (await ask("/livez", X=("x" * 2 * http_port.HEAD_BYTES_MAX))).status == 431
    monkeypatch.setattr(http_port, "REQUEST_S", 0.2)
    [port] = free_ports(1)
    async with raftkv.open_server(data=tmp_path / "other", settings={"http.port": port}):
        silent = [socket.create_connection(("127.0.0.1", port)) for _ in range(http_port.CONNECTIONS_MAX + 1)]
        for each in silent:  # each is closed: the first one to make room, and the others after their time
            assert await trio.to_thread.run_sync(each.recv, 1) == b""
            each.close()


@pytest.mark.long
@pytest.mark.parametrize("way", unauthenticated_http.WAYS)
async def test_unauthenticated_clients_do_not_stop_a_health_check(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, way: unauthenticated_http.Way
) -> None:
    """Kubernetes would restart the member. `python -m tests.hostile.unauthenticated_http` measures the waits."""
    monkeypatch.setattr(http_port, "CONNECTIONS_MAX", 4)
    async with member(tmp_path, client_requirepass="secret") as (_, ask), trio.open_nursery() as nursery:
        port = ask.port
        for _ in range(6):
            await nursery.start(unauthenticated_http.unauthenticated, port, way)
        assert await unauthenticated_http.is_alive(port)
        nursery.cancel_scope.cancel()


async def test_unauthenticated_clients_end_no_connection_of_a_page(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(http_port, "CONNECTIONS_MAX", 3)
    async with member(tmp_path) as (_, ask):
        port, token = ask.port, (await log_in(ask))["X_Raftkv_Token"]
        with closing(http.client.HTTPConnection("127.0.0.1", port)) as page:

            def state() -> bytes:
                page.request("GET", "/api/state", headers={"X-Raftkv-Token": token})
                return page.getresponse().read()

            assert b"leader" in await trio.to_thread.run_sync(state)
            async with trio.open_nursery() as nursery:
                for _ in range(3):
                    await nursery.start(unauthenticated_http.unauthenticated, port, unauthenticated_http.say_nothing)
                assert await unauthenticated_http.is_alive(port)
                assert b"leader" in await trio.to_thread.run_sync(state)
                nursery.cancel_scope.cancel()


async def test_metrics_are_made_once_for_all_who_ask(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    made = count()
    monkeypatch.setattr(http_port, "METRICS_MS", 3_600_000)
    monkeypatch.setattr(http_port, "metrics_of", lambda _server: f"{next(made)}")
    async with member(tmp_path) as (_, ask):
        assert [(await ask("/metrics")).body for _ in range(3)] == [b"0"] * 3


def test_a_login_of_many_brackets_is_malformed() -> None:
    """Once, it raised RecursionError, and the log got a traceback for each such request, even without a login."""
    with pytest.raises(Refusal, match="the body of the request is wrong"):
        _decoded(b'{"x":' + 4000 * b"[", Login)


def test_only_known_host_names_count() -> None:
    settings = Settings(http=HttpSettings(names="db.example, other"), client=ClientSettings(advertise="one.example:1"))
    for host in ("127.0.0.1:9001", "localhost", "[::1]:9001", "10.0.0.7", "DB.example:80", "other", "one.example"):
        assert is_own_name(host, settings), host
    for host in ("", "evil.example", "localhost.evil.example", "db.example.evil:9001", ":9001", "[::1"):
        assert not is_own_name(host, settings), host


async def test_the_dashboard_needs_no_tls_inside_of_a_member(tmp_path: Path) -> None:
    flags = CertificateAuthority(tmp_path).flags()
    async with member(tmp_path / "data", **flags) as (_, ask):
        token = await log_in(ask)
        assert (await ask("/api/state", **token)).status == 200

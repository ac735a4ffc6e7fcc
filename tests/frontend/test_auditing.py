"""The audit trail: what it shows, what it leaves out, and that it never holds up a member."""

import hashlib
import json
import stat
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from raftkv.commands.replies import OK
from raftkv.runtime.security.audit import QUEUE_MAX, AuditTrail
from tests.support.cluster import Cluster, Log


def lines_of(file: Path) -> list[dict[str, Any]]:
    """The lines of an audit trail. Checks that none is missing."""
    previous, found = "", []
    for line in file.read_bytes().splitlines():
        found.append(json.loads(line))
        assert found[-1]["previous"] == previous
        previous = hashlib.sha256(line).hexdigest()
    return found


def recorded(cluster: Cluster, file: Path) -> list[dict[str, Any]]:
    """End the audit trail, and return its lines."""
    audit = cluster.frontend.audit
    assert audit is not None
    audit.close()
    return lines_of(file)


@pytest.fixture
def file(tmp_path: Path) -> Path:
    return tmp_path / "audit.log"


def test_what_is_recorded(make_cluster: Callable[..., Cluster], file: Path) -> None:
    cluster = make_cluster(audit_file=str(file))
    admin, client = cluster.connect(), cluster.connect()
    admin.ask("acl setuser app on >hidden1 ~a* +@all -flushall")
    assert admin.ask("acl setuser app <hidden4").text.startswith("ERR Error in ACL SETUSER modifier '<hidden4': ")
    for rules in ("on hidden5", "(>hidden6"):
        assert admin.ask(f"acl setuser app {rules}").text.startswith("ERR")
    client.ask("auth app hidden1")
    client.ask("auth app hidden2")
    for _ in range(3):
        client.ask("get b")
    assert client.ask("set a 1") == OK
    assert admin.pipeline("ping", "flushall", "config set requirepass hidden3", "config set maxclients x")[1] == OK
    admin.pipeline("multi", "config get port", "exec")
    lines = recorded(cluster, file)
    assert stat.S_IMODE(file.stat().st_mode) == 0o600
    assert "hidden" not in file.read_text().replace("(hidden)", "")
    commands = [(line["command"], line["words"], line["outcome"]) for line in lines if line["event"] == "command"]
    assert ("acl|setuser", ["app", "on", ">(hidden)", "~a*", "+@all", "-flushall"], "done") in commands
    assert ("flushall", [], "done") in commands
    assert ("config|set", ["requirepass"], "done") in commands
    assert ("config|get", ["port"], "sent in a transaction") in commands
    assert any(command[0] == "config|set" and command[2].startswith("ERR CONFIG SET failed") for command in commands)
    assert not {command[0] for command in commands} & {"set", "get", "ping"}
    [login] = [line for line in lines if line["event"] == "login"]
    assert (login["user"], login["count"], login["member"]) == ("app", 1, 1)
    refused = [line for line in lines if line["event"] == "refused"]
    assert sum(line["count"] for line in refused) == 4
    assert {"users_changed", "settings_changed"} <= {line["event"] for line in lines}


def test_names_are_shown_and_values_are_not(make_cluster: Callable[..., Cluster], file: Path) -> None:
    cluster = make_cluster(audit_file=str(file))
    cluster.connect().pipeline("acl setuser #1 >hidden", "acl dryrun #1 set key hidden")
    commands = [line["words"] for line in recorded(cluster, file) if line["event"] == "command"]
    assert sorted(commands) == [["#1", ">(hidden)"], ["#1", "set"]]


def test_unauthenticated_clients_cannot_fill_the_disk_with_names(
    make_cluster: Callable[..., Cluster], file: Path
) -> None:
    cluster = make_cluster(audit_file=str(file))
    for number in range(20):
        cluster.connect().send([b"AUTH", b"nobody%d" % number, b"x"])
    [line] = [line for line in recorded(cluster, file) if line["event"] == "refused"]
    assert (line["user"], line["unknown_user"], line["count"]) == ("", "nobody0", 20)


def test_an_old_file_goes_on(file: Path) -> None:
    for number in range(3):
        audit = AuditTrail(str(file), 1, Log())
        audit.write("test", number=number)
        audit.close()
    assert [line["number"] for line in lines_of(file)] == [0, 1, 2]


def test_a_file_that_cannot_be_written_holds_up_nobody(tmp_path: Path) -> None:
    directory = tmp_path / "later"
    audit = AuditTrail(str(directory / "audit.log"), 1, Log())
    audit.write("lost")
    while not audit._lost:
        pass
    directory.mkdir()
    audit.write("written")
    audit.close()
    [line] = lines_of(directory / "audit.log")
    assert (line["event"], line["lost"]) == ("written", 1)


def test_a_slow_disk_takes_no_memory(file: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    audit = AuditTrail(str(file), 1, Log())
    monkeypatch.setattr(audit, "_run", lambda: None)
    for _ in range(QUEUE_MAX + 5):
        audit.write("test")
    assert (audit._queue.qsize(), audit._lost) == (QUEUE_MAX, 5)


def test_floods_are_counted(file: Path) -> None:
    audit = AuditTrail(str(file), 1, Log())
    for number in range(5000):
        audit.count("refused", f"user{number}", "10.0.0.1:5", reason="auth")
    audit.close()
    lines = lines_of(file)
    assert len(lines) <= 1001
    assert sum(line["count"] for line in lines) == 5000

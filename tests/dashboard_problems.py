"""``python -m tests.dashboard_problems [DIRECTORY]``: cause problems in two shards, and check that `raftkv status`,
the dashboard and a firing alert name each one. DIRECTORY gets a screenshot of each.

It takes about seven minutes, because an archive lags only after five. Needs Chromium and Prometheus.
"""

import sys
import tempfile
import time
from contextlib import suppress
from pathlib import Path
from typing import Final

from raftkv.health.problems import OLD_ARCHIVE_S
from tests.integration.cluster import Member, ReplyError, free_ports, wait_until
from tests.integration.groups import PATIENCE_S, GroupedCluster
from tests.integration.test_health import run
from tests.support.browser import Browser
from tests.support.prometheus import Query, prometheus

PROBLEMS: Final = "document.getElementById('problems').textContent"
ARCHIVE_TILE: Final = "document.querySelector('.tile:last-child')"
MARKUP: Final = "{a}<img src=x onerror=alert(1)>"
MIB: Final = 1 << 20


class Drill:
    """Members 1 to 3 are group 1, which has an archive. Members 4 to 6 are group 2, which has the keys with {a}."""

    def __init__(self, cluster: GroupedCluster, archive: Path, browser: Browser, query: Query) -> None:
        self.cluster, self.archive, self.browser, self.query = cluster, archive, browser, query
        self.first = cluster.members[1]

    def call(self, *words: object):
        """Repeat a command until it succeeds."""

        def reply():
            with suppress(ReplyError), self.first.client() as client:
                return [client(*words)]

        return wait_until(f"{words[0]} succeeds", reply, PATIENCE_S)[0]

    def restart(self, member: Member, *flags: str) -> None:
        member.terminate()
        member.start(*flags)
        self.cluster.wait_whole()

    def expect(self, text: str, alert: str, label: str, patience_s: float = PATIENCE_S) -> None:
        self.expect_alert(alert, label, patience_s)
        wait_until(f"status says {text}", lambda: text in run(self.first, "status"), PATIENCE_S)
        self.browser.wait(f"{PROBLEMS}.includes({text!r})")
        print(f"{alert} fires, and status says", run(self.first, "status").partition("\n\n")[0], flush=True)
        self.save_picture(alert)

    def expect_alert(self, alert: str, label: str, patience_s: float = PATIENCE_S) -> None:
        firing = f'ALERTS{{alertname="{alert}", alertstate="firing", {label}}}'

        def fires() -> bool:
            time.sleep(1)  # Prometheus evaluates its rules only every two seconds
            return bool(self.query(firing))

        wait_until(firing, fires, patience_s)

    def expect_gone(self, text: str) -> None:
        self.browser.wait(f"!{PROBLEMS}.includes({text!r})")

    def save_picture(self, name: str) -> None:
        if sys.argv[1:]:
            self.browser.save_picture(Path(sys.argv[1], f"{name}.png"))

    def missing_archive(self) -> None:
        self.expect("shard 2 has no archive", "RaftkvArchiveMissing", 'group="2"')
        assert "shard 2 has no archive" in self.browser.run(f"{ARCHIVE_TILE}.innerText")
        for member in self.cluster.groups[2]:
            member.env["RAFTKV_BACKUP_DIRECTORY"] = str(self.archive)
            self.restart(member)
        self.browser.wait("document.getElementById('health').innerText === 'healthy: 6 members, no problems'")
        self.browser.wait(f"{ARCHIVE_TILE}.innerText.includes('by member')")

    def hot_key(self) -> None:
        self.call("SET", MARKUP, "x" * 2000)
        self.call("RPUSH", "{b}queue", *range(5000))
        self.browser.run("document.getElementById('sample').click()")
        with self.first.client() as client:
            while self.browser.run("document.getElementById('sample').ariaDisabled"):
                for _ in range(20):
                    client("GET", MARKUP)
        rows = "[...document.querySelectorAll('#%s tbody tr')].map((row) => [...row.cells].map((td) => td.innerText))"
        idle, busy = self.browser.run(rows % "loads")
        assert idle[1] == "0/s" != busy[1], (idle, busy)
        hot, biggest, _ = self.browser.run(rows % "top-keys")
        assert hot[:4] == [MARKUP, "2", "0", "15495"], hot
        assert biggest[:5] == ["{b}queue", "1", "0", "3300", "list"], biggest
        self.save_picture("top-keys")

    def failing_archive(self) -> None:
        colour = f"getComputedStyle({ARCHIVE_TILE}).backgroundColor"
        plain = self.browser.run(colour)
        self.archive.rename(self.archive.with_name("gone"))
        self.archive.touch()
        self.call("SET", "a", 1)
        self.expect("shard 2 cannot write its archive", "RaftkvArchiveFailing", 'group="2"')
        assert self.browser.run(colour) != plain

    def full_memory(self) -> None:
        keys = [f"{{a}}{number}" for number in range(60)]
        for key in keys:
            self.call("SET", key, "x" * MIB)
        used_bytes = self.call("MEMORY", "STATS")[3]
        self.call("CONFIG", "SET", "maxmemory", used_bytes + 30 * MIB)
        self.expect("shard 2 is out of memory", "RaftkvOutOfMemory", 'group="2"')
        assert "shard 1 is out of memory" not in self.browser.run(PROBLEMS)
        self.call("DEL", *keys)
        self.call("CONFIG", "SET", "maxmemory", 0)
        self.expect_gone("memory")

    def full_disk(self) -> None:
        member = self.cluster.members[6]
        self.restart(member, "--storage-quota-bytes", str(256 * MIB))
        (member.data / "ballast").write_bytes(bytes(256 * MIB))
        self.expect("shard 2 has a full disk at member 6", "RaftkvDiskFull", 'group="2"')
        row = self.browser.run("document.querySelector('td .badge.bad').closest('tr').innerText")
        assert (row[0], "disk full" in row, "Make leader" in row) == ("6", True, False), row
        (member.data / "ballast").unlink()
        self.restart(member)
        self.expect_gone("disk")

    def broken_link(self) -> None:
        partitions = self.cluster.groups[1].partitions
        partitions.split([2], [3])
        self.expect("shard 1 has 1 broken link", "RaftkvLinkBroken", 'group="1"')
        partitions.heal()
        self.expect_gone("link")

    def lagging_archive(self) -> None:
        self.expect("shard 2 has not archived the writes", "RaftkvBackupTooOld", 'group="2"', 2 * OLD_ARCHIVE_S)
        self.archive.unlink()
        self.archive.with_name("gone").rename(self.archive)

    def lost_quorum_during_a_move(self) -> None:
        leader = self.cluster.groups[2].wait_leader()
        followers = [member for member in self.cluster.groups[2] if member is not leader]
        with self.first.client() as mover, self.first.client() as admin:
            for member in followers:
                member.pause()
            mover.send("RAFT.GROUP", "MOVE", 0, 1, "FORCE")
            admin.send("ACL", "SETUSER", "app", "on")
            for member in followers:
                member.kill()
            self.expect("shard 2 has no quorum", "RaftkvInsufficientMembers", 'group="2"')
            self.expect("shard 2 is stuck moving database 0", "RaftkvMoveStuck", 'from="2"')
            self.expect("shard 2 has not confirmed the latest ACL change", "RaftkvAclChangePending", 'group="2"')

    def all_down(self) -> None:
        assert not self.browser.errors, self.browser.errors
        for member in self.cluster:
            member.kill()
        self.expect_alert("RaftkvClusterDown", 'severity="critical"')
        assert run(self.first, "status").startswith("critical: no member")
        self.browser.wait("document.getElementById('health').innerText === 'this member does not answer'")


def main() -> None:
    with tempfile.TemporaryDirectory() as name:
        directory, archive = Path(name), Path(name, "archive")
        archive.mkdir()
        cluster, http_ports = GroupedCluster(directory, partitions=True), free_ports(6)
        for member, port in zip(cluster, http_ports, strict=True):
            member.env["RAFTKV_HTTP_PORT"] = str(port)
        for member in cluster.groups[1]:
            member.env["RAFTKV_BACKUP_DIRECTORY"] = str(archive)
        with (
            cluster,
            prometheus(directory, http_ports, is_hasty=True) as query,
            Browser(f"http://127.0.0.1:{http_ports[0]}/") as browser,
        ):
            cluster.move(0, 2, "SLOTS", 8192, 16383, "FORCE")
            drill = Drill(cluster, archive, browser, query)
            drill.missing_archive()
            drill.hot_key()
            drill.failing_archive()
            drill.full_memory()
            drill.full_disk()
            drill.broken_link()
            drill.lagging_archive()
            drill.lost_quorum_during_a_move()
            drill.all_down()


if __name__ == "__main__":
    main()

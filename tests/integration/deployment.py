"""Three real members with user code under load, and the steps that the remedies ask of an operator.

    with Deployment(tmp_path, COUNTER) as cluster:
        cluster.stop_all()
        assert "the remedy" in cluster.refusal(cluster.members[1], broken)
        cluster.start_all(corrected)
        cluster.finish()

The code is the text of the module `app`. The load repeats a write that raises a counter and returns its new value.
"""

import os
import threading
from collections.abc import Iterable, Sequence
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any, Self
from zlib import crc32

from raftkv.cli.survey import survey
from raftkv.health.problems import ClusterHealth, Problem
from tests.faults.topology import check_out
from tests.integration.cluster import Cluster, Member, ReplyError, wait_until
from tests.support.forked import run_raftkv
from tests.support.releases import use_release

RECONNECT_S = 0.05


class Deployment(Cluster):
    def __init__(
        self,
        directory: Path,
        source: str,
        *flags: str,
        code: Sequence[str] = ("--machine", "app:Counter"),
        write: str = "ADD",
        read: str = "GET",
        pause_s: float = 0.03,
        held_from: str = "",
    ) -> None:
        """`code`: the flags that load it. `write` and `read`: of the counter. `pause_s`: between a client's writes.
        `held_from`: the release that founds the cluster, and whose data format stays in force."""
        super().__init__(directory, 3, "--snapshot-idle-bytes-max", "0", *flags)
        self.code = code
        self.addresses = ",".join(f"{member.id}=127.0.0.1:{member.peer_port}" for member in self)
        self.acknowledged: list[int] = []
        self._directory, self._first_source = directory, source
        self._write, self._read, self._pause_s = write, read, pause_s
        self._held_from = held_from
        self._clients: list[threading.Thread] = []
        self._load_ends = threading.Event()

    def __enter__(self) -> Self:
        with ExitStack() as stack:
            stack.push(self.__exit__)
            if self._held_from:
                self._found_with_release()
            self.start_all(self._first_source)
            self.start_load()
            stack.pop_all()
        return self

    def _found_with_release(self) -> None:
        for member in self:
            use_release(member, check_out(self._held_from))
        self.start_all(self._first_source)
        self.ask(self._write)
        self.stop_all()
        for member in self:
            use_release(member, None)

    def __exit__(self, *_: object) -> None:
        super().__exit__()
        self.stop_load()

    # ---- the load

    def start_load(self) -> None:
        self._load_ends.clear()
        self._clients = [threading.Thread(target=self._keep_writing, args=(member,)) for member in self]
        for client in self._clients:
            client.start()
        self.wait_writes()

    def _keep_writing(self, member: Member) -> None:
        while not self._load_ends.wait(RECONNECT_S):
            with suppress(OSError, ReplyError), member.client() as client:
                while not self._load_ends.wait(self._pause_s):
                    self.acknowledged.append(client(*self._write.split()))

    def wait_writes(self, count: int = 10) -> None:
        wanted = len(self.acknowledged) + count
        wait_until("writes are acknowledged", lambda: len(self.acknowledged) >= wanted)

    def stop_load(self) -> None:
        self._load_ends.set()
        for client in self._clients:
            client.join()

    # ---- what an operator does

    def environment(self, source: str) -> dict[str, str]:
        """Return the variables with which a process imports this code."""
        folder = self._directory / f"code-{crc32(source.encode())}"
        if not folder.exists():
            folder.mkdir(parents=True)
            (folder / "app.py").write_text(source)
        return {"PYTHONPATH": str(folder)}

    def start(self, member: Member, source: str, *flags: str) -> None:
        member.env |= self.environment(source)
        member.start(*self.code, *flags)

    def start_all(self, source: str) -> None:
        for member in self:
            self.start(member, source)
        self.wait_linked()
        wait_until("there is a leader", self.leader)

    def stop_all(self, order: Iterable[Member] = ()) -> None:
        for member in order or self:
            assert member.terminate() == 0

    def kill_all(self) -> None:
        for member in self:
            member.kill()

    def restart(self, source: str, *members: Member) -> None:
        """Make a rolling restart, by default of all members."""
        for member in members or self:
            assert member.terminate() == 0
            self.start(member, source)
            self.wait_linked()
            self.wait_writes()

    def rebuild(self, member: Member, source: str, other: Member) -> None:
        member.terminate()
        self.start(member, source, "--rebuild", "yes", "--join", f"127.0.0.1:{other.port}")
        wait_until("it votes again", lambda: member.status() and not (member.data / "JOINING").exists())

    def lead(self, member: Member) -> None:
        def leads() -> bool:
            with suppress(ReplyError):
                self.ask(f"RAFT.TRANSFER_LEADER {member.id}")
            return self.leader() is member

        wait_until("it leads", leads)

    def raftkv(self, *words: object, source: str = "", exit_code: int = 0) -> str:
        """Run the command line, and return its output as one line."""
        status, output = run_raftkv(*words, env=os.environ | self.environment(source))
        assert status == exit_code, output
        return " ".join(output.split())

    def ask(self, line: str, member: Member | None = None) -> Any:
        with (member or wait_until("there is a leader", self.leader)).client() as client:
            return client(*line.split())

    # ---- what an operator sees

    def leader(self) -> Member | None:
        return next((member for member in self if (member.status() or {}).get("role") == "leader"), None)

    def leader_last(self) -> list[Member]:
        leader = wait_until("there is a leader", self.leader)
        return sorted(self, key=lambda member: member is leader)

    def refusal(self, member: Member, source: str) -> str:
        """Start a member that must refuse the code, and return its log since then."""
        logged = len(member.log_text())
        self.start(member, source)
        assert member.wait_exit(60) == 3
        return member.log_text()[logged:]

    def health(self) -> ClusterHealth:
        return survey([f"127.0.0.1:{member.port}" for member in self], "").health

    def problem(self, kind: str) -> Problem:
        """Wait until `raftkv status` has this problem."""
        return wait_until(kind, lambda: [each for each in self.health().problems if each.kind == kind])[0]

    def finish(self) -> None:
        """Check that the cluster serves, is healthy, and has equal data with all `acknowledged` writes."""
        self.wait_linked()
        self.wait_writes()
        self.stop_load()
        self.wait_equal()
        assert len(set(self.acknowledged)) == len(self.acknowledged), "the counter went back"
        assert int(self.ask(self._read)) >= max(self.acknowledged)
        self.raftkv("member", "verify", "--at", f":{self.members[1].port}")
        with suppress(AssertionError):  # the next line shows the problems
            wait_until("the cluster is healthy", lambda: not self.health().problems)
        assert self.health().problems == []

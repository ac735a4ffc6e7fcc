"""ROLE, WAIT and WAITAOF: Redis's commands about replication, answered from the log. An offset is an index.

As in Redis, WAIT counts the members beside the leader. A write that was acknowledged is on a majority of disks already,
so that many members (minus one) are there at once. WAIT for more members asks whether every single one of them has the
write on its disk. Only the leader knows that, so a follower asks it.
"""

from collections.abc import Callable, Sequence
from typing import Final

from raftkv.commands.command import Kind
from raftkv.commands.failures import Failure
from raftkv.commands.replies import Error, Reply
from raftkv.frontend.cluster_view import connected_replicas, host_and_port, leader_address, reports_master
from raftkv.frontend.frontend import ClientState
from raftkv.frontend.no_reply import NO_REPLY, NoReply
from raftkv.frontend.specs import LocalSpecs, timeout_ms_in
from raftkv.machine.interface import IN_DATABASE_0
from raftkv.redis.handlers.arguments import at_least, integer
from raftkv.replica.request import INTERNAL, MATCHES, OwnResponder, Request
from raftkv.wire.resp_encode import encode

command: Final = LocalSpecs("server")


ASK_AGAIN_MS_MAX: Final = 500
NOT_SYNCED: Final = Error("ERR WAITAOF cannot be used: this member does not wait for its disk (storage.fsync is off)")


@command("role", 1, "noscript loading stale fast", acl="admin dangerous")
def role(client: ClientState, argv: list[bytes]) -> Reply:  # noqa: ARG001
    frontend = client.frontend
    if reports_master(frontend):
        replicas: list[Reply] = []
        for peer in connected_replicas(frontend):
            host, port = peer.client_host_and_port
            if host:
                replicas.append([host, b"%d" % port, b"%d" % peer.offset])
        return [b"master", frontend.replica.status().commit_bound, replicas]
    address = leader_address(frontend)
    host, port = host_and_port(address)
    return [b"slave", host, port, b"connected" if address else b"connect", frontend.replica.applied]


@command("wait", 3, "noscript", group="generic", acl="connection")
def wait(client: ClientState, argv: list[bytes]) -> Reply | NoReply:
    return _wait(client, integer(argv[1]), timeout_ms_in(argv[2]), lambda count: count)


@command("waitaof", 4, "noscript", group="generic", acl="connection")
def wait_for_disks(client: ClientState, argv: list[bytes]) -> Reply | NoReply:
    """The first number counts the copy that WAIT leaves out. It is always there: a majority has synced each write."""
    local = integer(argv[1])
    if local not in (0, 1):
        return Error("ERR value is out of range, value must between 0 and 1")
    wanted, timeout_ms = at_least(0, argv[2]), timeout_ms_in(argv[3])
    if client.frontend.settings.storage.fsync != "always":
        return NOT_SYNCED if local or wanted else [0, 0]
    return _wait(client, wanted, timeout_ms, lambda count: [1, count])


def _wait(client: ClientState, wanted: int, timeout_ms: int, answer: Callable[[int], Reply]) -> Reply | NoReply:
    frontend = client.frontend
    copies = Copies(client)
    due_ms = frontend.now_ms() + timeout_ms if timeout_ms else None

    def poll() -> Reply | NoReply:
        count = copies.count()
        is_late = frontend.is_stopping or not client.may_wait or (due_ms is not None and frontend.now_ms() >= due_ms)
        if count >= wanted or is_late:
            return answer(count)
        copies.ask()
        return NO_REPLY

    return client.answer_when(poll, timeout_reply=lambda: answer(copies.count()))


class Copies(OwnResponder):
    """Counts the members beside the leader that certainly have all writes that were acknowledged before one WAIT."""

    def __init__(self, client: ClientState) -> None:
        self._client = client
        frontend = self._frontend = client.frontend
        self._index: int | None = None
        """The last of these writes. A follower's own commit index may be behind the replies that it has passed on, so
        it takes the leader's."""

        self._told = 0
        self._began_ms = frontend.now_ms()
        self._ask_ms: int | None = self._began_ms
        """When to ask the leader again. None: a question is in flight."""

    def count(self) -> int:
        status = self._frontend.replica.status()
        if self._frontend.replica.leads:
            self._take_bound(status.commit_bound)
        known = self._count_in([peer.match or 0 for peer in status.peers.values()])
        # An acknowledged write is on a quorum of disks, even if this member has not heard from them.
        return max(known, self._told, status.quorum - 1)

    def _take_bound(self, commit_bound: int) -> None:
        """Each leader's bound covers these writes. That of a later leader is lower if announced entries were lost."""
        self._index = commit_bound if self._index is None else min(self._index, commit_bound)

    def _count_in(self, matches: list[int]) -> int:
        return 0 if self._index is None else sum(match >= self._index for match in matches)

    def ask(self) -> None:
        """Ask the leader, if that is due."""
        frontend = self._frontend
        if self._ask_ms is not None and frontend.now_ms() >= self._ask_ms and not frontend.replica.leads:
            self._ask_ms = None
            frontend.replica.router.submit(
                Request(Kind.ADMIN, [[MATCHES]], IN_DATABASE_0, len(MATCHES), self, INTERNAL)
            )

    def on_replies(self, replies: list[Reply], start: int, stop: int) -> None:  # noqa: ARG002
        self.on_encoded([encode(replies[start], False)])

    def on_encoded(self, replies: Sequence[bytes]) -> None:
        self._ask_later()
        if replies[0].startswith(b"+"):
            commit_bound, *matches = map(int, replies[0][1:].split())
            self._take_bound(commit_bound)
            self._told = self._count_in(matches)
            self._frontend.polling.poll(self._client)

    def on_failed(self, error: Failure) -> None:  # noqa: ARG002
        self._ask_later()

    def _ask_later(self) -> None:
        """The pauses grow, because many clients may wait for a member that is down."""
        now_ms = self._frontend.now_ms()
        self._ask_ms = now_ms + min((now_ms - self._began_ms) // 4 + 1, ASK_AGAIN_MS_MAX)

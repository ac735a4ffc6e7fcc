"""Two processes with one member id: the others let only one in, and the one whose place was taken stops.

Each process could otherwise be linked to a part of the others, and the member would vote twice. A process is refused
if its directory is retired (`raft/directories.py`), or while another one is linked. It believes only a quorum,
because a single member may be wrong or hostile. At its stop it marks its directory, so that it does not return.
"""

from contextlib import suppress
from typing import NoReturn

from raftkv.datadir.data_directory import mark_state_wrong
from raftkv.errors import StateDiffers
from raftkv.raft.directories import is_retired
from raftkv.raft.membership import are_enough
from raftkv.raft.node import Node
from raftkv.runtime import clock
from raftkv.runtime.peers.failures import LinkRefused
from raftkv.runtime.peers.links import Links
from raftkv.storage.files import HOW_TO_REBUILD, Files
from raftkv.wire.peer import Hello, HelloReply

DUPLICATE_S = 60
"""How long the others may tell a new process that another one is connected as this member. After a crash of this
machine, they need a few seconds (`KEEPALIVE_S`) to notice that the former process is gone, or `ABANDONED_S` behind a
proxy."""


def duplicate_of(member_id: int) -> str:
    """Why a second process with the number of a connected member is refused. Members compare this text."""
    return f"another process is connected as member {member_id}"


def replaced(member_id: int) -> str:
    """Why a process with a retired directory is refused. Members compare this text."""
    return f"another data directory has taken the place of member {member_id}"


def are_quorum(node: Node, members: set[int]) -> bool:
    """Whether these other members are a quorum, or all other voters."""
    others = node.voters - {node.id}
    return bool(others) and len(members & others) >= min(node.quorum, len(others))


class SecondProcess(LinkRefused):
    def __init__(self, reason: str, member_id: int) -> None:
        see = "see docs/operations/troubleshooting.md#two-processes-of-one-member"
        super().__init__(reason, f"Find the process that runs with old data of member {member_id}, and stop it: {see}")


class SecondProcesses:
    def __init__(self, node: Node, links: Links, data_dir: str) -> None:
        self._node, self._links, self._data_dir = node, links, data_dir
        self._were_linked: set[int] = set()
        """If one of these members names another process, that process is newer than this one."""

        self._duplicate_since_ms: dict[int, int] = {}
        """Member -> since when it answers each dial that another process is connected as this member."""

        self._retired_by: set[int] = set()
        """The members that have said that this directory is retired."""

    def on_linked(self, said: Hello | HelloReply) -> None:
        self._node.on_token(said.member_id, said.token)
        self._were_linked.add(said.member_id)
        self._duplicate_since_ms.pop(said.member_id, None)

    def on_dial_failed(self, peer_id: int, error: Exception) -> None:
        if not isinstance(error, SecondProcess):
            self._duplicate_since_ms.pop(peer_id, None)

    def on_tick(self) -> None:
        node = self._node
        for peer_id in node.uncounted:
            if is_retired(node, node.tokens[peer_id]) and (link := self._links.get(peer_id)) is not None:
                link.close(replaced(peer_id))

    def check_reply(self, reply: HelloReply) -> None:
        """Check whether another member has refused this process as a second one with its id.

        Raises SecondProcess if this process is refused as one, and StateDiffers if it has to stop.
        """
        own_id = self._node.id
        if reply.reason == replaced(own_id):
            self._retired_by.add(reply.member_id)
            if are_quorum(self._node, self._retired_by):
                self._stop(f"{replaced(own_id)}: it was rebuilt, or has run with an empty directory")
        elif reply.reason == duplicate_of(own_id):
            self._duplicate_since_ms.setdefault(reply.member_id, clock.now_ms())
            if self._is_overtaken():
                self._stop(f"another process runs as member {own_id}: it was moved or rebuilt, or its data was copied")
        else:
            return
        raise SecondProcess(f"refused: {reply.reason}", own_id)

    def _is_overtaken(self) -> bool:
        """It does not wait if the members that refuse it are a quorum without it. Otherwise a copy that gets in for a
        moment would end the majority."""
        node, now_ms = self._node, clock.now_ms()
        lasting = {peer for peer, ms in self._duplicate_since_ms.items() if now_ms - ms >= DUPLICATE_S * 1000}
        certain = lasting | (self._duplicate_since_ms.keys() & self._were_linked)
        return are_enough(node.voter_sets, certain, with_self=False) or are_quorum(node, lasting)

    def _stop(self, what: str) -> NoReturn:
        reason = (
            f"{what}. So {self._data_dir} is outdated. What to do: leave this process stopped. To get one more member,"
            " start it with a new number, an empty data directory and --join. To take the place back, stop the other"
            f" process, and {HOW_TO_REBUILD}"
        )
        with suppress(OSError):
            mark_state_wrong(Files(), self._data_dir, reason)
        raise StateDiffers(reason)

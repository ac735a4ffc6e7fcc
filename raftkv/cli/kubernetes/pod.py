"""This pod, and the questions that it asks the others. A pod's name is in its peer address, such as
db-2.db-members.default.svc:8001."""

import os
import re
from collections.abc import Iterable
from contextlib import suppress
from http.client import HTTPException
from typing import Final

import trio

from raftkv import config
from raftkv.addresses import FIRST_GROUP, join_address, split_address
from raftkv.cli.hash_seed import fix_hash_seed
from raftkv.cli.kubernetes.api import Api, open_directly
from raftkv.client.status import MemberStatus, read_status
from raftkv.datadir import auto_id
from raftkv.datadir.auto_id import Stored
from raftkv.errors import InvalidRequest, NotDone, ProtocolError, RaftkvError
from raftkv.net.dialling import time_limit
from raftkv.runtime.joining.joining import ANSWER_S_MAX
from raftkv.runtime.peers.commands import connect_to_peer
from raftkv.runtime.reporting.logs import open_log
from raftkv.settings import AUTO_ID
from raftkv.storage.files import Files
from raftkv.wire.arguments import Argument

_ADDRESS: Final = re.compile(r"(?P<name>[^.]+)-(?P<ordinal>\d+)(?P<rest>\..+)")


class HandshakeFailed(NotDone):
    """A pod runs, but cannot be asked. It may have data, and may be the leader."""


class Pod:
    def __init__(self) -> None:
        """Raises InvalidRequest outside a pod of the chart."""
        self.settings = settings = config.load(None, os.environ, {})
        fix_hash_seed(lambda: settings)
        self.address, self.data_dir = settings.peer.advertise, settings.node.data_dir
        parts = _ADDRESS.fullmatch(self.address)
        if parts is None or settings.node.id != AUTO_ID:
            raise InvalidRequest("this command works only in a pod of the Helm chart. Run it with kubectl exec")
        self.set_name, self.ordinal, self._rest = parts["name"], int(parts["ordinal"]), parts["rest"]
        self.is_in_first_group = settings.cluster.group == FIRST_GROUP
        self.api = Api(self.set_name)
        first_set = self.set_name.removesuffix(f"-group{settings.cluster.group}")
        self.secret_api = Api(os.environ.get("SECRET", first_set))
        self.log = open_log(settings.log, AUTO_ID)

    def stored(self) -> Stored | None:
        return auto_id.examine(Files(), self.data_dir)

    def name_of(self, ordinal: int) -> str:
        return f"{self.set_name}-{ordinal}"

    def is_above(self, address: str, replicas: int) -> bool:
        """Whether `address` is that of a pod that was scaled away. With no replicas, all pods are only stopped."""
        parts = _ADDRESS.fullmatch(address)
        is_ours = parts is not None and (parts["name"], parts["rest"]) == (self.set_name, self._rest)
        return parts is not None and is_ours and 0 < replicas < int(parts["ordinal"])

    async def statuses(self, ordinals: Iterable[int]) -> dict[int, MemberStatus]:
        """Ordinal -> RAFT.STATUS, of those pods that answer. Raises HandshakeFailed."""
        found: dict[int, MemberStatus] = {}
        failures: list[str] = []

        async def ask(ordinal: int) -> None:
            try:
                with time_limit(ANSWER_S_MAX, "no answer"):
                    async with connect_to_peer(self.settings, self._address_of(ordinal), self.log) as member:
                        found[ordinal] = read_status(await member.call("RAFT.STATUS"))
            except (RaftkvError, trio.TooSlowError) as error:
                if isinstance(error.__cause__, ProtocolError):
                    failures.append(f"{self.name_of(ordinal)} ({error.__cause__})")

        async with trio.open_nursery() as nursery:
            for ordinal in ordinals:
                nursery.start_soon(ask, ordinal)
        if failures:
            raise HandshakeFailed(
                f"the TLS handshake fails with {', '.join(sorted(failures))}. This is not a loss of data. Check the"
                " certificates. If the CA has changed, undo that, and see docs/operations/kubernetes.md#change-the-ca"
            )
        return found

    def _address_of(self, ordinal: int) -> str:
        if ordinal == self.ordinal:  # needs no name server
            return join_address("localhost", self.settings.peer.port)
        return self.name_of(ordinal) + self._rest

    async def call(self, *args: Argument) -> None:
        """Send a command to the member of this pod. Raises RaftkvError."""
        async with connect_to_peer(self.settings, self._address_of(self.ordinal), self.log) as member:
            await member.call(*args)

    def is_ready(self, peer_address: str) -> bool:
        address = join_address(split_address(peer_address)[0], self.settings.http.port)
        with suppress(OSError, HTTPException), open_directly(f"http://{address}/readyz"):
            return True
        return False

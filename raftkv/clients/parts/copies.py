"""The RDB file that a SYNC is making or sending. There is one at a time."""

from __future__ import annotations

from typing import Self

from raftkv.clients.part import Client, Part
from raftkv.member.member import Member
from raftkv.member.rdb_copy import RdbCopy


class RdbCopies(Part[Client]):
    """only_functions: the clients for which SYNC replies only the function libraries."""

    def __init__(self, member: Member) -> None:
        super().__init__(member)
        self.copy: RdbCopy | None = None
        self.only_functions: set[Client] = set()

    def end(self, client: Client) -> None:
        """End the copy that was made for this client."""
        if self.copy is not None and self.copy.owner is client:
            self.copy.close()
            self.copy = None

    def on_closed(self, client: Client) -> None:
        self.end(client)
        self.only_functions.discard(client)

    def adopt(self, client: Client, before: Self) -> None:
        self.only_functions |= before.only_functions & {client}

"""The RDB file that a SYNC is making or sending. There is one at a time."""

from __future__ import annotations

from typing import Self

from raftkv.frontend.part import FrontendPart, PartClient
from raftkv.runtime.member import Member
from raftkv.runtime.rdb_copy import RdbCopy


class RdbCopies(FrontendPart[PartClient]):
    """only_functions: the clients for which SYNC replies only the function libraries."""

    def __init__(self, member: Member) -> None:
        super().__init__(member)
        self.copy: RdbCopy | None = None
        self.only_functions: set[PartClient] = set()

    def end(self, client: PartClient) -> None:
        """End the copy that was made for this client."""
        if self.copy is not None and self.copy.owner is client:
            self.copy.close()
            self.copy = None

    def on_closed(self, client: PartClient) -> None:
        self.end(client)
        self.only_functions.discard(client)

    def adopt(self, client: PartClient, before: Self) -> None:
        self.only_functions |= before.only_functions & {client}

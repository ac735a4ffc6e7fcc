"""Copies the catalog of a sharded database from its owner, so that this member builds its views before the first query.

The copy is a hint, and not part of the state: each query brings its own definition.
"""

from raftkv.commands.command import READ
from raftkv.machine.internal_commands import READ_CATALOG
from raftkv.redis.engine.catalog import CATALOG_KEY, EMPTY_CATALOG, Catalog
from raftkv.replica.part import Part, Tick
from raftkv.replica.request import INTERNAL, NOBODY, Request
from raftkv.sharding.routing import Routing
from raftkv.sharding.scatter import Plan, Step, run_plan, step_of
from raftkv.sharding.state import keyspace_of
from raftkv.wire.resp_values import value_of


class CatalogCopies(Part):
    def __init__(self, routing: Routing) -> None:
        super().__init__(routing.replica_context)
        self._routing = routing
        self._system = routing.replica_context.state.system_machine
        self._is_reading = False

    def _announced(self) -> dict[int, bytes]:
        """Return database -> digest, for the catalogs of other groups that concern this group's keys."""
        routing, digests = self._routing, {}
        for number, remote in routing.remote.items():
            for database, digest in remote.state.catalogs.items():
                owner = routing.placement.sharded.get(database)
                if owner and owner.group_of(CATALOG_KEY) == number and routing.ownership.has_part_of(database):
                    digests[database] = digest
        return digests

    def outdated(self) -> list[int]:
        copies = keyspace_of(self._system).catalog_copies
        available = {each: digest for each, digest in self._announced().items() if not self._lacks_leader(each)}
        return [each for each, digest in available.items() if copies.get(each, EMPTY_CATALOG).digest != digest]

    def on_tick(self, tick: Tick) -> None:
        copies = keyspace_of(self._system).catalog_copies
        for database in copies.keys() - self._announced().keys() if copies else ():
            if not self._lacks_leader(database):
                del copies[database]
        if not self._is_reading and (outdated := self.outdated()):
            run_plan(self._routing, self._read(outdated))

    def _lacks_leader(self, database: int) -> bool:
        """Whether the owner of a catalog cannot announce it. The views should outlast its failover."""
        owner = self._routing.placement.sharded.get(database)
        return owner is not None and not self._routing.has_leader(owner.group_of(CATALOG_KEY))

    def _read(self, databases: list[int]) -> Plan[None]:
        self._is_reading = True
        replies = yield {
            each: step_of(Request(READ, [[READ_CATALOG, b""]], {0: each}, 0, NOBODY, INTERNAL), Step())
            for each in databases
        }
        self._is_reading = False
        for database, [reply] in replies.items():
            if isinstance(encoded := value_of(reply), bytes):
                keyspace_of(self._system).catalog_copies[database] = Catalog.decode(encoded)

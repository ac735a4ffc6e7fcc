"""Asks the shards for scripts. A lookup ends as soon as it has them all, so it waits for no unrelated shard.

EVAL caches its script only in the shard that runs it, but a later EVALSHA may name keys of any shard.
"""

from collections.abc import Callable
from functools import partial

from raftkv.commands.failures import NO_LEADER, Failure
from raftkv.commands.replies import Reply
from raftkv.sharding.scatter import Routes
from raftkv.sharding.scripts.entries import FindScripts, KeepScripts
from raftkv.wire.resp_values import error_in, value_of


class Lookup:
    """One search for scripts in all shards.

    found: SHA-1 -> script.
    generation: the newest that this member knows. A shard with an older one has missed a flush.
    failure: set if a shard with keys has not answered. It may have the scripts that are missing.
    """

    def __init__(self, routes: Routes, shas: list[bytes], generation: int) -> None:
        self.found: dict[bytes, bytes] = {}
        self.generation = generation
        self.failure: Failure | None = None
        self._routes = routes
        self._wanted = shas
        self._awaited: set[int] = set()

    def start(self, then: Callable[[], None]) -> None:
        routes = self._routes
        if self._wanted:
            self._awaited.update(routes.groups_that_are_up())
            for group in filter(routes.is_down, routes.placement.with_databases):
                self.failure = NO_LEADER.in_group(group)
        if not self._awaited:
            then()
        for group in sorted(self._awaited):
            routes.ask(group, FindScripts(self._wanted), partial(self._on_reply, group, then))

    def _on_reply(self, group: int, then: Callable[[], None], reply: Reply) -> None:
        if not self._awaited:
            return
        self._awaited.remove(group)
        if error_in(reply) is None:
            self._take(*value_of(reply))
        elif group in self._routes.placement.with_databases:
            self.failure = NO_LEADER.in_group(group)
        if len(self.found) == len(self._wanted):
            self._awaited.clear()
        if not self._awaited:
            then()

    def _take(self, generation: int, *texts: bytes | None) -> None:
        if generation < self.generation:
            return
        self.generation = generation
        answers = zip(self._wanted, texts, strict=True)
        found = {sha: text for sha, text in answers if text is not None and sha not in self.found}
        self.found.update(found)
        if found:
            self.copy_to(self._routes.number, list(found.values()))  # saves the next lookup

    def copy_to(self, group: int, texts: list[bytes]) -> None:
        """Cache scripts in a group, in the background."""
        self._routes.ask(group, KeepScripts(self.generation, evaled=texts), lambda _: None)

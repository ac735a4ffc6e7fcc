"""Follows the script cache through the commands of one client, and rewrites those that a shard could answer wrongly.

A shard may have only some of the cluster's scripts. So an EVALSHA whose shard may lack the script becomes an EVAL, and
the reply to SCRIPT EXISTS comes from the scripts that were found in any shard.
"""

from collections.abc import Container, Hashable, Mapping
from typing import Final

from raftkv.commands.refusals import Refused
from raftkv.commands.replies import Error, Reply
from raftkv.redis.engine.script_store import SCRIPT_BYTES_MAX, SCRIPTS_BYTES_MAX
from raftkv.redis.handlers.scripting import NOT_SHOWN, is_flush_mode, split_keys
from raftkv.redis.scripting.host import ScriptHost, sha_of
from raftkv.sharding.placement import Fanout, Placement
from raftkv.sharding.scripts.calls import BY_SHA, FLUSH, LOAD, QUERIES, ScriptCall

NO_SUCH_SHA: Final = b"-" * 40
"""Every shard replies NOSCRIPT for it, and none sends it back."""

_CACHED_MIN: Final = SCRIPTS_BYTES_MAX // SCRIPT_BYTES_MAX
"""This many scripts cannot evict each other."""


class Rewrite:
    """The rewritten script commands of one client.

    commands: the calls that change.
    answers: the cluster's replies to SCRIPT EXISTS and SCRIPT SHOW.
    texts: the script of each call that has a valid one.
    unknown: the EVALSHA calls whose script was not found.
    missed: the scripts that `cache` lacks, and that could change a reply.
    """

    def __init__(self, cache: Mapping[bytes, bytes], placement: Placement, host: ScriptHost) -> None:
        self.commands: dict[ScriptCall, list[bytes]] = {}
        self.answers: dict[ScriptCall, Reply] = {}
        self.texts: dict[ScriptCall, bytes] = {}
        self._groups: dict[ScriptCall, int] = {}
        self.unknown: list[ScriptCall] = []
        self.missed: set[bytes] = set()
        self._cache = dict(cache)
        self._placement = placement
        self._host = host
        self._is_flushed = False
        self._sent: set[tuple[bytes, Hashable]] = set()
        """(SHA-1, destination) of each EVAL so far. A long pipeline needs the text only once per destination."""

    def add(self, call: ScriptCall, trusted: Container[bytes]) -> None:
        """Follow the next call. `trusted`: the scripts for which an EVALSHA may rely on its shard."""
        if not self._is_flushed:
            self.missed.update(sha for sha in call.shas if sha not in self._cache)
        if call.name == FLUSH and is_flush_mode(call.argv):
            self._cache.clear()
            self._sent.clear()
            self._is_flushed = True
        elif call.name in QUERIES:
            self._answer(call)
        elif call.name in BY_SHA:
            self._run_by_sha(call, () if self._is_flushed else trusted)
        elif (text := call.text) is not None:
            self._define(call, text)

    def texts_by_group(self, calls: list[ScriptCall]) -> dict[int, list[bytes]]:
        """Return the scripts of these calls, each once, by the group that runs them."""
        found: dict[int, list[bytes]] = {}
        for group, text in dict.fromkeys((self._groups[call], self.texts[call]) for call in calls):
            found.setdefault(group, []).append(text)
        return found

    def _answer(self, call: ScriptCall) -> None:
        texts = [self._cache.get(sha.lower()) for sha in call.argv[2:]]
        if texts and call.name == b"script|exists":
            self.answers[call] = [int(text is not None) for text in texts]
        elif len(texts) == 1:
            self.answers[call] = NOT_SHOWN if texts[0] is None else texts[0]

    def _define(self, call: ScriptCall, text: bytes) -> None:
        sha, destination = sha_of(text), self._destination_of(call)
        if destination is None or not self._compiles(sha, text):
            return
        self._cache[sha] = self.texts[call] = text
        if call.name == b"eval":
            self._sent.add((sha, destination))

    def _run_by_sha(self, call: ScriptCall, trusted: Container[bytes]) -> None:
        if not call.shas:
            return
        sha, destination = call.argv[1].lower(), self._destination_of(call)
        text = self._cache.get(sha)
        if text is None:
            self.unknown.append(call)
        if text is None or destination is None:
            self.commands[call] = call.with_script(call.argv[0], NO_SUCH_SHA)
            return
        self.texts[call] = text
        is_sent = (sha, destination) in self._sent and len(self._cache) <= _CACHED_MIN
        if sha not in trusted and not is_sent:
            self.commands[call] = call.with_script(BY_SHA[call.name], text)
            if call.name == b"evalsha":
                self._sent.add((sha, destination))

    def _destination_of(self, call: ScriptCall) -> Hashable | None:
        """Return a value that two calls share only if they reach the same script cache. None: the call is invalid. A
        transaction counts by itself, because it may be aborted, and by keys, because a move may split it."""
        command = call.argv if call.envelope.shard is None else call.command
        route = self._placement.route_of(command, call.database)
        if isinstance(route, Error):
            return None
        try:
            keys = [] if call.name == LOAD else split_keys(call.argv)[0]
        except Refused:
            return None
        is_crossing = route is Fanout.CROSS_SHARD
        if is_crossing:
            self._groups[call] = self._placement.sharded[call.database].group_of(keys[0])
        elif isinstance(route, int):
            self._groups[call] = route
        if call.inner is None and not is_crossing:
            return route
        return (call.position, *keys) if call.database in self._placement.sharded else (call.position,)

    def _compiles(self, sha: bytes, text: bytes) -> bool:
        try:
            self._host.translate(sha, text)
        except Refused:
            return False
        return True

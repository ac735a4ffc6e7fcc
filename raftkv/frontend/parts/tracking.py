"""Client-side caching (CLIENT TRACKING): clients keep what they have read, and hear when a key changes.

::

    client 7: GET a        the table notes that client 7 has read `a`; then the read goes its way, perhaps to the leader
    anybody:  SET a 1      this member applies the entry, finds client 7 in the table, and sends it "invalidate a"

Every member tells its own clients, because every member applies every entry. The members need no messages for this.
Only the leaders of other groups send their changed keys (`sharding/foreign_updates.py`).

**Why no cache is stale for ever.** For each key in a client's cache, one of these is always true: the value is as new
as this member's state, or a message about the key is on its way. Four rules make it so:

- The key is noted *before* the read is sent on. Otherwise a change between the read and the note would be missed.
- While a client waits for answers, its messages wait, too. The leader may answer from a state that this member has
  already left behind. If the client heard of the change first, it would put the old value into its cache afterwards.
  A blocked client may wait for hours, so it gets its messages at once. Those about the keys of the blocking read come
  again after the reply.
- A reply that cannot be tracked is followed by a message about its keys (`Tracking.on_untracked`). So is the reply of
  a script that has read a key without declaring it, unless that key was noted before (`script_reads.py`).
- Whenever this member may have missed changes, its clients have to drop everything: after a snapshot has replaced the
  state, after a restart inside the process, and again and again while the member is behind (`LAG_MS_MAX`).

**A client's own writes.** A cache must not hide them, so the message leaves in the same write to the socket as the
reply. Both usually come from the same entry. If this member lags, the leader replies instead, and nobody here knows
the changed keys yet. The client that has written then has to drop everything.

A message also removes the client from the table. To hear of the next change, the client has to read the key again.
Clients in the mode BCAST are not in this table: they hear of all keys with certain prefixes.
"""

from bisect import bisect_left
from collections import Counter
from collections.abc import Container, Iterable, Mapping, MutableMapping, Sequence
from itertools import islice
from typing import Final, Protocol, Self

import msgspec

from raftkv.acl.rights import SCRIPTS
from raftkv.commands.command import Command, Kind
from raftkv.commands.keys import keys_of
from raftkv.commands.replies import Error, Push, Reply
from raftkv.frontend.part import EventHandlers, FrontendPart
from raftkv.frontend.parts.pubsub.subscriptions import Subscriber
from raftkv.frontend.parts.staleness import Staleness
from raftkv.machine.changes import EVERY_KEY
from raftkv.machine.envelope import inside_once, is_once
from raftkv.redis.engine import lazy_free
from raftkv.redis.engine.tables import grown
from raftkv.replica.events import KeysChanged
from raftkv.runtime import clock
from raftkv.runtime.member import Member
from raftkv.wire.resp_encode import encode

INVALIDATE: Final = b"invalidate"
EVERYTHING: Final = encode(Push([INVALIDATE, None]), True)
"""Has a client drop all that it has in its cache."""

REDIRECTION_BROKEN: Final = b"tracking-redir-broken"
CHANNEL: Final = b"__redis__:invalidate"
"""RESP2 has no messages outside of subscriptions. So RESP2 clients get theirs as if they came from this channel."""

TABLE_BYTES_MAX: Final = 256 * 1024 * 1024
"""The table takes about this much memory at most, however long the names of the keys are."""

KEY_BYTES: Final = 100
"""The memory for a key in the table, without its name."""

READER_BYTES: Final = 60
"""The memory for each client that has read a key."""

PREFIX_BYTES_MAX: Final = 256
PREFIXES_MAX: Final = 256
"""How long the prefixes of a client may be, and how many."""

_SEARCH_LOOKUPS: Final = 4
"""A search in a sorted list takes as long as this many look-ups in a dict."""

DELAYED_KEYS_MAX: Final = 10_000
"""How many changed keys may wait for the answers of a client. With more, the client has to drop everything instead. A
long key counts once more for each KEY_BYTES."""

LAG_MS_MAX: Final = 10_000
"""If this member's state may be older than this, clients have to drop everything. The others may have gone on without
this member: it is cut off, or its disk is full or hangs."""

ASK_AFTER_MS: Final = 2000
"""If the state may be older than this, the member asks the leader for its read index."""


class TrackingClient(Subscriber, Protocol):
    tracking: Tracking | None


class AnyOf:
    """Contains a key if one of these containers does."""

    def __init__(self, *containers: Container[bytes]) -> None:
        self._containers = containers

    def __contains__(self, key: object) -> bool:
        return any(key in each for each in self._containers)


class Tracking(msgspec.Struct, eq=False):
    """How one client hears of changes.

    mode: "default" (the client hears of the keys that it has read), "optin", "optout" or "bcast".
    redirect: id of the client that gets the messages instead. 0: nobody else.
    prefixes: in the mode BCAST, the client hears of all keys that begin with one of them.
    ticket: marks the client's own changes, if it does not want to hear of them (NOLOOP). 0: it hears of all changes.
    signs: whether the ticket goes into the log with the client's writes. In a rolling upgrade, old members would not
        understand this. The client then hears of its own changes, too.
    is_broken: whether the client that should get the messages is gone.
    is_marked: whether the client has sent CLIENT CACHING for its next command or transaction.
    is_busy: whether the client expects answers of the machine.
    is_writing: whether one of these commands may write.
    answered_pass: the pass of the event loop in which the client last got its answers.
    has_unwrapped_script: whether a tracked script awaits the wrapper of `script_reads.py`. If it gets none, the client
        has to drop everything.
    blocked_keys: while the client is blocked, the keys that its command reads. Otherwise None.
    delayed: messages that leave after these answers.
    """

    client: TrackingClient
    table: TrackingTable
    mode: str = "default"
    redirect: int = 0
    prefixes: list[bytes] = []
    ticket: int = 0
    signs: bool = False
    is_broken: bool = False
    is_marked: bool = False
    is_busy: bool = False
    is_writing: bool = False
    answered_pass: int = 0
    has_unwrapped_script: bool = False
    blocked_keys: frozenset[bytes] | None = None
    delayed: list[list[bytes] | None] = []
    delayed_keys: int = 0

    def on_command(
        self, spec: Command | None, argv: list[bytes], queued: Sequence[tuple[Command, list[bytes]]]
    ) -> None:
        """The client has sent a command. Called before the command is executed.

        spec: None if the command is refused.
        queued: the commands since MULTI.
        """
        if spec is not None:
            if spec.name == "client":
                return
            self.is_writing |= spec.may_write or (spec.name == "exec" and any(each.may_write for each, _ in queued))
            if spec.kind is not Kind.LOCAL:
                self._expect_answers()
                self._note(spec, argv)
                if is_once(argv):  # a repeat gets the first reply, however old that is
                    inner = inside_once(argv)
                    self.on_untracked(self.table.member.replica.machine_info.commands.get(inner[0].lower()), inner)
            elif spec.name == "exec":
                self._expect_answers()
                for command in queued:
                    self._note(*command)
            elif spec.name == "multi":
                return
        self.is_marked = False

    def on_pipeline(self, commands: Sequence[list[bytes]], specs: Mapping[bytes, Command]) -> bool:
        """Like `on_command`, for a whole pipeline whose commands are all for the machine. Returns False if each of them
        has to be looked at by itself. `specs`: all commands."""
        if self.signs or self.mode in ("optin", "optout"):
            return False
        self._expect_answers()
        for argv in commands:
            spec = specs[argv[0]]
            self.is_writing |= spec.may_write
            if self.mode == "default":
                if spec.name in SCRIPTS:  # it needs a wrapper
                    return False
                self.table.note(self.client.id, keys_read(spec, argv))
        return True

    def _expect_answers(self) -> None:
        """Mark the client as busy. With NOLOOP, each pipeline has its own ticket. This member may apply a write long
        after its reply, or after -UNKNOWN. If the client has read the old value meanwhile, it has to hear of its own
        change."""
        if self.signs and not self.is_busy:
            self.ticket = self.table.new_ticket()
        self.is_busy = True

    def on_untracked(self, spec: Command | None, argv: list[bytes]) -> None:
        """The reply to this command may be older than a change that nobody will report. Have the client drop it."""
        if spec is None or not spec.takes(len(argv)):
            return
        if spec.name in SCRIPTS:  # it may read any key
            self.is_busy = True
            self.tell(None)
        elif keys := keys_read(spec, argv):
            self.is_busy = True
            self.tell(list(keys))

    def on_undeclared(self, keys: list[bytes] | None) -> None:
        """A script has read these keys, and its reply is about to be sent. None: any keys. A key that was not noted
        before the script ran may have changed since, so the client has to drop this reply."""
        if keys is None:
            self.tell(None)
        elif new := [key for key in keys if not self.table.has(self.client.id, key)]:
            self.table.note(self.client.id, new)
            self.tell(new)

    def on_blocked(self, spec: Command, argv: list[bytes]) -> None:
        """The client begins to wait for a key. It has the replies to all earlier commands."""
        self.blocked_keys = frozenset(keys_read(spec, argv))
        self._tell_delayed()

    def _note(self, spec: Command, argv: list[bytes]) -> None:
        """Note the keys that a command reads, unless CLIENT CACHING is missing (OPTIN) or forbids it (OPTOUT)."""
        if self.mode != "bcast" and self.is_marked == (self.mode == "optin"):
            self.table.note(self.client.id, keys_read(spec, argv))
            if spec.name in SCRIPTS:
                self.has_unwrapped_script = True

    def tell(self, keys: list[bytes] | None) -> None:
        """Send the client one message about these keys. None: any key may have changed."""
        if not self.is_busy:
            self._send(keys)
        elif self.blocked_keys is None:
            self._delay(keys)
        else:
            self._send(keys)
            if again := self.blocked_keys.intersection(self.blocked_keys if keys is None else keys):
                self._delay(sorted(again))

    def _delay(self, keys: list[bytes] | None) -> None:
        if self.delayed != [None]:
            self.delayed_keys += sum(1 + len(key) // KEY_BYTES for key in keys or ())
            if keys is None or self.delayed_keys > DELAYED_KEYS_MAX:
                self.delayed = [None]
            else:
                self.delayed.append(keys)

    def on_answered(self) -> None:
        """The client has all its answers."""
        member = self.table.member
        if self.has_unwrapped_script or (self.is_writing and not self.signs and member.replica.has_early_replies):
            self._delay(None)
        self.is_busy = self.is_writing = self.has_unwrapped_script = False
        self.blocked_keys, self.answered_pass = None, member.event_loop.passes
        if self.delayed:
            self._tell_delayed()

    @property
    def awaits_messages(self) -> bool:
        """Whether the client's next pipeline has to wait for the end of this pass. The changed keys of another shard
        arrive before its reply, but are handled only then. The pipeline would delay their messages."""
        return self.answered_pass == self.table.member.event_loop.passes

    def _tell_delayed(self) -> None:
        messages, self.delayed, self.delayed_keys = self.delayed, [], 0
        for keys in messages:
            self.tell(keys)

    def _send(self, keys: list[bytes] | None) -> None:
        client = self.client
        names: Reply = None if keys is None else [*keys]
        target = self.table.find(self.redirect) if self.redirect else client
        if target is None:
            self.is_broken = True
            if client.resp3:
                client.send_message(encode(Push([REDIRECTION_BROKEN, self.redirect]), True))
        elif target.resp3:
            target.send_message(self.table.encoded(keys))
        elif self.redirect and target.subscriptions:
            target.send_message(encode(Push([b"message", CHANNEL, names]), False))


class TrackingTable(FrontendPart[TrackingClient]):
    """Which clients of this member have read which keys. As in Redis, a name means the same key in all databases."""

    def __init__(self, member: Member, clients: Mapping[int, TrackingClient], staleness: Staleness) -> None:
        """`clients`: all clients of this member, by their ids."""
        super().__init__(member)
        self.trackings: dict[int, Tracking] = {}
        """Id of a client that wants to hear of changes -> its tracking."""

        self.items = 0
        """How many pairs of a key and a reader there are."""

        self._clients = clients
        self._readers: MutableMapping[bytes, int | set[int]] = {}
        """Key -> ids of the clients that have read it. Most keys have one reader, and need no set. A client stays here
        until the key changes, even if it is gone."""

        self._reported: Container[bytes] | None = None
        """The keys whose changes the machine reports."""

        self._reported_also: Container[bytes] | None = None

        self._name_bytes = 0
        self.prefixes: dict[bytes, dict[int, Tracking]] = {}
        """Prefix -> the clients in the mode BCAST that have it, by their ids."""

        self.targets: Counter[int] = Counter()
        """Id of a client that gets messages for others (REDIRECT) -> for how many."""

        self._prefix_lengths: Counter[int] = Counter()
        """Length -> how many prefixes have it."""

        self._staleness = staleness
        self._emptied_ms = 0
        """When all caches were last empty."""

        self._last_ticket = clock.new_instance()
        self._has_adopted = False
        self._encoded: tuple[list[bytes] | None, bytes] = (None, EVERYTHING)
        """The last message and its keys. Ten thousand clients may get the same one."""

    def __len__(self) -> int:
        """How many keys there are."""
        return len(self._readers)

    def find(self, client_id: int) -> TrackingClient | None:
        return self._clients.get(client_id)

    def new_ticket(self) -> int:
        """Return a number for NOLOOP. The numbers begin at a random one, so that no other member gives the same."""
        self._last_ticket += 1
        return self._last_ticket

    def encoded(self, keys: list[bytes] | None) -> bytes:
        """Return the message about these keys in RESP3."""
        if keys is not self._encoded[0]:
            self._encoded = keys, EVERYTHING if keys is None else encode(Push([INVALIDATE, [*keys]]), True)
        return self._encoded[1]

    # ---- clients

    def start(self, tracking: Tracking) -> None:
        """Let a client hear of changes from now on, and in no other way than this."""
        client = tracking.client
        if not self.trackings:
            self._emptied_ms = self.member.now_ms()
        if (old := client.tracking) is not None:  # a transaction may change the mode while messages are delayed
            self._drop(old)
            tracking.is_busy, tracking.delayed, tracking.delayed_keys = old.is_busy, old.delayed, old.delayed_keys
            tracking.is_writing, tracking.has_unwrapped_script = old.is_writing, old.has_unwrapped_script
        client.tracking = self.trackings[client.id] = tracking
        if tracking.redirect:
            self.targets[tracking.redirect] += 1
        for prefix in tracking.prefixes:
            if prefix not in self.prefixes:
                self.prefixes[prefix] = {}
                self._prefix_lengths[len(prefix)] += 1
            self.prefixes[prefix][client.id] = tracking
        self._report_changes()

    def on_reset(self, client: TrackingClient) -> None:
        if client.tracking is not None:
            self._drop(client.tracking)
            client.tracking = None
            self.trackings.pop(client.id, None)
            self._report_changes()

    def _drop(self, tracking: Tracking) -> None:
        if tracking.redirect:
            _count_down(self.targets, tracking.redirect)
        for prefix in tracking.prefixes:
            clients = self.prefixes.get(prefix, {})
            clients.pop(tracking.client.id, None)
            if not clients and self.prefixes.pop(prefix, None) is not None:
                _count_down(self._prefix_lengths, len(prefix))

    def adopt(self, client: TrackingClient, before: Self) -> None:  # noqa: ARG002
        """The previous incarnation had another state, so the client has to drop everything."""
        if client.tracking is not None:
            client.tracking.table = self
            self.start(client.tracking)
            self._has_adopted = True

    def report_also(self, keys: Container[bytes] | None) -> None:
        """Others want to hear of changes of these keys, too. None: nobody else does."""
        self._reported_also = keys
        self._report_changes()

    def _report_changes(self) -> None:
        """Have the machine report the changes that somebody wants to hear of."""
        wanted: Container[bytes] | None = self._reported_also
        if self.prefixes:
            wanted = EVERY_KEY
        elif self.trackings:
            wanted = self._readers if wanted is None else AnyOf(self._readers, wanted)
        else:
            self._forget_all()
        if wanted is not self._reported:
            self._reported = wanted
            self.member.replica.groups.report_changes(wanted)

    # ---- reads

    def has(self, client_id: int, key: bytes) -> bool:
        """Whether the client will hear of the next change of the key."""
        readers = self._readers.get(key, ())
        return readers == client_id if isinstance(readers, int) else client_id in readers

    def note(self, client_id: int, keys: Iterable[bytes]) -> None:
        """Note that a client reads these keys. If the table is too large afterwards, the oldest keys leave it, and
        their readers have to drop them."""
        table = self._readers
        for key in keys:
            readers = table.get(key)
            if readers is None:
                table[key] = client_id
                self._name_bytes += len(key)
            elif isinstance(readers, int):
                if readers == client_id:
                    continue
                table[key] = {readers, client_id}
            elif client_id in readers:
                continue
            else:
                readers.add(client_id)
            self.items += 1
        if (larger := grown(table)) is not table:
            self._readers = larger
            self._report_changes()
        while self._is_too_large:
            # Many at once, because the first item of a dict is far away after others have left.
            for key in list(islice(self._readers, 1 + len(self._readers) // 1000)):
                self._invalidate(key)

    @property
    def _is_too_large(self) -> bool:
        count, count_max = len(self._readers), self.member.settings.client.tracking_keys_max
        size_bytes = self._name_bytes + KEY_BYTES * count + READER_BYTES * self.items
        return size_bytes > TABLE_BYTES_MAX or 0 < count_max < count

    # ---- changes

    def events(self) -> EventHandlers:
        return {KeysChanged: self.on_changed}

    def on_changed(self, event: KeysChanged) -> None:
        origins: dict[bytes, int] = {}
        for key, origin in event.keys:
            if key is None:
                return self.invalidate_all()
            origins[key] = origin if origins.get(key, origin) == origin else 0  # 0: several clients have changed it
        for key, origin in origins.items():
            self._invalidate(key, origin)
        if self.prefixes:
            self._broadcast(origins)
        return None

    def _invalidate(self, key: bytes, origin: int = 0) -> None:
        """Tell the readers of a key, except the client that has changed the key and does not want to hear of it. That
        client may have the new value in its cache, so it stays in the table."""
        readers = self._readers.pop(key, None)
        if readers is None:
            return
        self._name_bytes -= len(key)
        self.items -= 1 if isinstance(readers, int) else len(readers)
        keys = [key]
        for client_id in (readers,) if isinstance(readers, int) else sorted(readers):
            tracking = self.trackings.get(client_id)
            if tracking is None or tracking.mode == "bcast":
                continue
            if origin and tracking.ticket == origin:
                self.note(client_id, (key,))
            else:
                tracking.tell(keys)

    def _broadcast(self, origins: Mapping[bytes, int]) -> None:
        """Send each client in the mode BCAST one message for each of its prefixes."""
        tickets = set(origins.values())
        for prefix, keys in sorted(self._by_prefix(sorted(origins)).items()):
            for tracking in list(self.prefixes.get(prefix, {}).values()):  # a slow client may just have been closed
                ticket = tracking.ticket
                foreign = [key for key in keys if origins[key] != ticket] if ticket and ticket in tickets else keys
                if foreign:
                    tracking.tell(foreign)

    def _by_prefix(self, keys: list[bytes]) -> dict[bytes, list[bytes]]:
        """Return prefix -> those of the sorted `keys` that begin with it. Either each prefix is looked up among the
        keys, or each beginning of a key among the prefixes, whichever is less work."""
        found: dict[bytes, list[bytes]] = {}
        if _SEARCH_LOOKUPS * len(self.prefixes) < len(keys) * len(self._prefix_lengths):
            for prefix in self.prefixes:
                start = stop = bisect_left(keys, prefix)
                while stop < len(keys) and keys[stop].startswith(prefix):
                    stop += 1
                if stop > start:
                    found[prefix] = keys[start:stop]
            return found
        for key in keys:
            for length in self._prefix_lengths:
                if length <= len(key) and key[:length] in self.prefixes:
                    found.setdefault(key[:length], []).append(key)
        return found

    def invalidate_all(self) -> None:
        """Have all clients drop everything."""
        self._forget_all()
        self._report_changes()
        for tracking in list(self.trackings.values()):
            tracking.tell(None)

    def _forget_all(self) -> None:
        self._readers = {}
        self._name_bytes = self.items = 0

    def on_tick(self, now_ms: int) -> bool:
        """Have clients drop everything if this member may have missed changes."""
        lazy_free.free_some()  # a large table that has ended. A user's state machine would not free it
        if self._has_adopted:  # only now, because messages may go to a client that was adopted later
            self._has_adopted = False
            self.invalidate_all()
        if not self.trackings:
            return False
        lag_ms = now_ms - max(self._emptied_ms, self._staleness.fresh_ms or 0)
        if lag_ms > LAG_MS_MAX:
            self._emptied_ms = now_ms
            self.invalidate_all()
        elif lag_ms > ASK_AFTER_MS:
            self._staleness.ask(now_ms)
        return False


def _count_down(counts: Counter[int], number: int) -> None:
    """Decrease a count, and remove it at zero. `counts -= ...` would look at all counts."""
    counts[number] -= 1
    if not counts[number]:
        del counts[number]


def keys_read(spec: Command, argv: list[bytes]) -> Sequence[bytes]:
    """Return the keys whose values a client may cache with the reply to a command: the keys of commands that only read,
    and those that a script declares."""
    if spec.subcommands:
        chosen = spec.chosen(argv) if len(argv) > 1 else spec
        if isinstance(chosen, Error):
            return ()
        spec = chosen
    if "readonly" not in spec.flags and spec.group != "scripting":
        return ()
    if len(spec.key_specs) == 1 and "movablekeys" not in spec.flags:
        first, last, step = spec.keys
        return argv[first : last + 1 or None : step]
    return [key for key, _ in keys_of(spec, argv) or ()]

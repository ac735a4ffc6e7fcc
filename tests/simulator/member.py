"""One simulated member: a real `Replica` and a real `Driver`, with a simulated disk, network and clock.

Everything that reaches a member goes to its inbox. A moment later one step handles all of the inbox, and gives the
driver its turn, like a pass of `net/event_loop.py`. Then the member sleeps as long as the driver allows.

  busy      A long command runs. Inputs wait. The member still sends liveness heartbeats, until it has been busy for
            `Scenario.stall_ms_max`.
  paused    The process is stopped (SIGSTOP). Inputs wait, and no liveness heartbeats are sent. This may happen in
            the middle of a step, which then goes on with the time that it had read.
  crashed   The process is gone. Only its disk remains.

The member's clocks run on in all three states.
"""

from collections import deque
from collections.abc import Callable, Container, Iterator, Sequence
from contextlib import contextmanager, nullcontext, suppress
from functools import partial
from random import Random
from typing import Concatenate, NamedTuple

from msgspec.structs import replace

from raftkv.addresses import FIRST_GROUP
from raftkv.commands.command import Kind
from raftkv.commands.replies import Error
from raftkv.errors import LeaseInForce, ProtocolError
from raftkv.machine.declared.results import Then
from raftkv.machine.interface import StateMachine
from raftkv.net.event_loop import QUIET_S
from raftkv.raft.directories import is_retired
from raftkv.raft.membership import Membership
from raftkv.raft.messages import Entry
from raftkv.replica.events import (
    ClientServed,
    ConsistencyVerdict,
    Event,
    MembersChanged,
    SettingsChanged,
    WaitEnded,
    WaitLost,
)
from raftkv.replica.parts.effects import Due
from raftkv.replica.request import INTERNAL, Request, Responder
from raftkv.replica.system.formats import NEWEST_FORMAT
from raftkv.runtime.driver import IDLE_TICK_INTERVAL_MS, Driver
from raftkv.runtime.peers.liveness_thread import HeardLiveness
from raftkv.sharding.replica import ShardedReplica
from raftkv.storage.applying import Applying
from raftkv.storage.digest_log import DigestLog
from raftkv.storage.interface import Write
from raftkv.storage.memory import MemorySnapshotStore
from raftkv.testing.failure import RuleBroken
from raftkv.wire.peer import FrameParser, LivenessHeartbeat, PeerMessage
from tests.simulator.clock import Clock
from tests.simulator.disk import Disk
from tests.simulator.event_recorder import EventRecorder
from tests.simulator.network import Network, SimulatedLink
from tests.simulator.scenario import Scenario
from tests.simulator.schedule import Schedule
from tests.simulator.threads import (
    Action,
    LinkEnd,
    SimulatedDiskThread,
    SimulatedEffectRunner,
    SimulatedJobThread,
    SimulatedLinks,
    SimulatedLivenessThread,
)

QUIET_US = round(QUIET_S * 1_000_000)

TOKEN_STEP = 1 << 32
"""The difference between the tokens of a member's directories. It is above all member ids."""

ACTIONS_MAX = 4000
"""A turn of the driver with more actions than this is considered endless."""


class Observer:
    """Is told everything that a simulated member does. Each invariant is one, and overrides what it needs."""

    def on_submit(self, commands: list[list[bytes]]) -> None:
        """A client sends `commands` to a member."""

    def on_allowed(self, commands: list[list[bytes]], users_index: int) -> None:
        """A member checks the rights for `commands`, by the users as of this entry of group 1."""

    def on_start(self, member: SimulatedMember) -> None:
        """The member's process has started, with what its disk had."""

    def on_write(self, member: SimulatedMember, write: Write) -> None:
        """The member hands `write` to its disk. `member.log` has its snapshot, but not yet its entries."""

    def on_send(self, member: SimulatedMember, peer: int, message: PeerMessage) -> None:
        """The member sends `message` to `peer`."""

    def between_entries(self, member: SimulatedMember) -> None:
        """Only with several groups: the member is about to apply an entry, or has just applied one."""

    def on_event(self, member: SimulatedMember, event: Event) -> None:
        """The member's replica reports `event`."""

    def on_script_messages(self, member: SimulatedMember, messages: list[tuple[bytes, bytes, bool]]) -> None:
        """The member has to publish what a script of its own client has published in any shard."""

    def after_step(self, member: SimulatedMember) -> None:
        """The member has handled all inputs of one step."""


class _ObservedApplying(Applying):
    def __init__(self, member: SimulatedMember) -> None:
        super().__init__()
        self._member = member

    def begin(self, index: int, term: int) -> None:
        """`end` calls this, too."""
        super().begin(index, term)
        for observer in self._member._observers:
            observer.between_entries(self._member)


class _Owner(NamedTuple):
    on_event: Callable[[Event], None]
    pause_ms: int = IDLE_TICK_INTERVAL_MS

    def on_tick(self) -> None:
        """There is no front end."""


def _input[**Given](
    handle: Callable[Concatenate[SimulatedMember, ShardedReplica, Given], None],
) -> Callable[Concatenate[SimulatedMember, Given], None]:
    """Make a method an input. A call puts it into the inbox, and the next step runs it with the replica."""

    def put(member: SimulatedMember, /, *given: Given.args, **named: Given.kwargs) -> None:
        if (replica := member.replica) is not None:
            inbox = member._submitted if handle.__name__ == "_submit" else member._inbox
            inbox.append(partial(handle, member, replica, *given, **named))
            member._wake()

    return put


class SimulatedMember:
    def __init__(
        self,
        member_id: int,
        founders: Membership,
        *,
        schedule: Schedule,
        random: Random,
        scenario: Scenario,
        network: Network,
        clock: Clock,
        new_machine: Callable[[], StateMachine],
        observers: Sequence[Observer],
        committed: list[Entry],
        events: EventRecorder,
    ) -> None:
        self.id = member_id
        self.group = scenario.replica.group
        self.founders = founders
        self.token = member_id if scenario.has_tokens else 0
        """That of its directory."""
        self.snapshots = MemorySnapshotStore()
        """The snapshots on disk. A finished snapshot survives a crash."""
        self.clock = clock
        self.disk = Disk(schedule, random, scenario.sync_us, committed, self._on_synced, self._disk_failed)
        self.replica: ShardedReplica | None = None
        self.log: list[Entry] = []
        """All entries that this member has now, in memory, on disk or as part of its snapshot."""
        self.paused = self.is_gone = False
        self.has_room = True
        self.data_format = NEWEST_FORMAT
        """From the next start on, the member poses as the release with this format."""
        self.holds_upgrade = False
        self._busy_until_us = 0
        self.entry_us = 0
        """How long the event loop is busy with each entry that it applies."""
        self.awake_ms = 0
        """How long the process has run since its start, without pauses."""
        self.incarnation = 0
        self.open_requests: dict[int, Callable[[], None]] = {}
        """Number of a request -> function that is called when the process dies, because the client's connection breaks.
        """

        self.open_waits: dict[int, Callable[[], None]] = {}
        """The same for clients that wait: ticket -> function. It also has clients that no longer wait."""

        self.on_event: Callable[[SimulatedMember, Event], None] = lambda member, event: None
        """Is called with each event of the replica."""

        self.execute_effect: Callable[[Due], bool | Then] = lambda due: True
        """Executes an effect of the state machine. Returns whether it succeeded, or its result."""

        self.digests = DigestLog()
        self._schedule = schedule
        self._random = random
        self._scenario = scenario
        self._network = network
        self._new_machine = new_machine
        self._observers = observers
        self._committed = committed
        self._events = events
        self._links = SimulatedLinks(self._send)
        self._inbox: deque[Callable[[], None]] = deque()
        self._submitted: deque[Callable[[], None]] = deque()
        self._rest_of_step: Iterator[bool] | None = None
        self._pauses_after: tuple[int, int] | None = None
        """After how many more actions the process is paused, and for how many microseconds."""
        self._woken = False
        self._awaits_quiet = False
        """Whether the member waits a moment for input, and is quiet if none comes."""
        self._slept_us = self._sleeps_until_us = 0

    @property
    def is_up(self) -> bool:
        return self.replica is not None

    @property
    def is_responsive(self) -> bool:
        return self.replica is not None and not self.paused

    @property
    def leads(self) -> bool:
        return self.replica is not None and self.replica.node.leads_and_is_ready

    @property
    def is_busy(self) -> bool:
        """A member that applies slowly still answers between its entries."""
        return self._schedule.now_us + self.entry_us < self._busy_until_us

    @property
    def knows_all_syncs(self) -> bool:
        """A follower learns of a finished sync only in its next step."""
        return self._disk_thread.told == self._disk_thread.done

    @property
    def links(self) -> SimulatedLinks:
        return self._links

    def is_linked_to(self, peer: int) -> bool:
        return peer in self._links

    def is_delayed_from(self, peer: int) -> bool:
        """Whether `Network.delay` holds back the messages of `peer`."""
        link = self._links.to(peer)
        return link is not None and self._schedule.now_us < link.streams[peer].delayed_until_us

    @property
    def snapshot_index(self) -> int:
        """The last entry before the log."""
        return 0 if self.replica is None else self.replica.node.log.snapshot_index

    def dials(self, peer: int) -> bool:
        """Whether this member has the address of a member of another group."""
        return self.replica is not None and peer in self.replica.groups.addresses

    def lets_in(self, group: int) -> bool:
        """Whether members of this other group may connect, as in `runtime/peers/connection_policy.py`."""
        table = None if self.replica is None else self.replica.groups.table
        return group == FIRST_GROUP if table is None else group in table.present

    def refuses(self, token: int) -> bool:
        """Whether a process of this group with this token gets no link."""
        return self.replica is not None and is_retired(self.replica.node, token)

    # ---- process

    def start(self) -> None:
        """Start the process with what its disk has. Does nothing when the process runs, or has ended for ever."""
        if self.replica is not None or self.is_gone:
            return
        self._events.record("start", self.id)
        self.incarnation += 1
        store = self.disk.reopen()
        self.log = list(self.disk.entries)
        self.awake_ms = 0
        machine = self._new_machine()
        self._settings = replace(self._scenario.replica, holds_upgrade=self.holds_upgrade, data_format=self.data_format)
        self.replica = ShardedReplica(
            self.id,
            self.founders,
            machine=machine,
            store=store,
            snapshots=self.snapshots,
            digests=self.digests,
            settings=self._settings,
            random=Random(self._random.getrandbits(64)),
            now_ms=self.clock.now_ms(),
            read_clock=self.clock.now_ms,
            applying=_ObservedApplying(self) if self._scenario.groups > 1 else None,
        )
        if self.token:
            self.replica.node.on_token(self.id, self.token)
        self.replica.on_script_messages = self._on_script_messages
        self.replica.on_wall_clock(self.clock.now_ms(), self.clock.wall_ms())
        self.replica.on_disk_measured(has_room=self.has_room)
        self._users_index = self.replica.users.index
        self.replica.retries.set_permission_check(self._is_still_allowed)
        self._start_driver(self.replica)
        for observer in self._observers:
            observer.on_start(self)
        self._wake()
        self._send_liveness()

    def _start_driver(self, replica: ShardedReplica) -> None:
        self._disk_thread = SimulatedDiskThread(self.disk, self._links, replica.on_synced)
        self._liveness = SimulatedLivenessThread(self._links)
        draw_job_us = partial(self._random.choice, self._scenario.job_us)
        self._driver = Driver(
            replica,
            _Owner(partial(self._on_event, replica)),
            clock=self.clock,
            links=self._links,
            disk=self._disk_thread,
            jobs=SimulatedJobThread(self._after, self._post, draw_job_us, replica.snapshots.on_job_done),
            effects=SimulatedEffectRunner(
                self._after, self._post, self._random, replica.effects, lambda due: self.execute_effect(due)
            ),
            liveness=self._liveness,
        )

    def crash(self) -> None:
        """End the process at once. Everything but its disk is lost."""
        if self.replica is None:
            return
        self._events.record("crash", self.id)
        self.replica = None
        self.incarnation += 1
        self.paused = False
        self.disk.crash()
        self._inbox, self._submitted = deque(), deque()
        self._links.clear()
        self._links.users.clear()
        self._rest_of_step = self._pauses_after = None
        self._busy_until_us = 0
        self._woken = self._awaits_quiet = False
        self._network.on_crash(self)
        broken = [*self.open_requests.values(), *self.open_waits.values()]
        self.open_requests, self.open_waits = {}, {}
        for connection in broken:
            connection()

    def end_for_ever(self) -> None:
        self.crash()
        self.is_gone = True

    def lose_data(self) -> None:
        """End the process, and delete everything that it has stored."""
        self.crash()
        self.disk.lose_data()
        self.token += TOKEN_STEP if self.token else 0
        self.digests = DigestLog()
        self.snapshots = MemorySnapshotStore()

    def give_way_to(self, new: SimulatedMember) -> None:
        """Let `new` be this member. This process may go on, but nobody observes it."""
        new.token, new.on_event = self.token + TOKEN_STEP, self.on_event
        new.disk.lost = self.disk.lost | {(entry.index, entry.term) for entry in self.disk.entries}
        self._observers, self.on_event = [], lambda _member, _event: None

    def pause(self) -> None:
        if self.replica is not None and not self.paused:
            self._events.record("pause", self.id)
            self.paused = True

    def pause_in_step(self, actions: int, duration_us: int) -> None:
        """Pause for `duration_us` after so many further `actions` of steps. 0: right after reading the clock."""
        self._pauses_after = actions, duration_us

    def resume(self) -> None:
        self._pauses_after = None
        if self.paused:
            self._events.record("resume", self.id)
            self.paused = False
            self._disk_thread.keep_promises()
            self._wake()

    def compute(self, duration_us: int) -> None:
        """Let the event loop be busy with one command for `duration_us`. The liveness thread goes on."""
        if self.replica is not None:
            self._events.record("busy", self.id, duration_us)
            self._busy_until_us = self._schedule.now_us + duration_us

    def _disk_failed(self) -> None:
        self._events.record("disk failed", self.id)
        self.crash()

    def _on_synced(self, sequence: int) -> None:
        """The disk thread sends what has waited for the disk, even while the event loop is busy."""
        assert self.replica is not None
        self.replica.disk_speed.on_sync_measured(1000 * self.disk.last_sync_us)
        self._disk_thread.done = sequence
        if not self.paused:
            self._disk_thread.keep_promises()
        if self._driver.awaits_disk():
            self._post(self._disk_thread.tell)

    # ---- liveness heartbeats

    def on_liveness(self, peer: int, link: SimulatedLink, liveness: LivenessHeartbeat) -> None:
        """The liveness thread receives a liveness heartbeat, even while the event loop is busy."""
        if self.is_responsive:
            heard = HeardLiveness(peer, link.number, liveness.term, liveness.leads, self.clock.now_ms())
            self._liveness.newest[peer] = heard

    def _send_liveness(self) -> None:
        """Do one round of the liveness thread."""
        if not self.paused and self.clock.now_ms() - self._driver.turned_ms <= self._scenario.stall_ms_max:
            liveness = self._driver.make_liveness()
            for peer, end in self._links.items():
                self._network.send_liveness(self.id, peer, end.link, liveness)
        self._after(self._scenario.replica.raft.heartbeat_interval_ms * 1000, self._send_liveness)

    # ---- sleeping and waking

    def _after(self, delay_us: int, action: Action) -> None:
        self._schedule.after(delay_us, self._run_in, self.incarnation, action)

    def _run_in(self, incarnation: int, action: Action) -> None:
        if incarnation == self.incarnation:
            action()

    def _post(self, action: Action) -> None:
        self._inbox.append(action)
        self._wake()

    def _wake(self) -> None:
        if not self._woken and not self.paused:
            self._woken = True
            self._schedule.after(self._random.choice((1, 10, 50, 300)), self._step)

    def _sleep(self, duration_us: int) -> None:
        """An input ends the sleep earlier."""
        self._slept_us = self._schedule.now_us
        self._sleeps_until_us = self._slept_us + duration_us
        self._schedule.at(self._sleeps_until_us, self._on_timer)

    def _on_timer(self) -> None:
        if self._schedule.now_us == self._sleeps_until_us and not self._woken:
            self._woken = True
            self._step()

    # ---- one step

    def _step(self) -> None:
        if self._schedule.now_us < self._busy_until_us:
            self._schedule.at(self._busy_until_us, self._step)
            return
        self._woken = False
        if self.replica is None or self.paused:
            return
        step, self._rest_of_step = self._rest_of_step or self._actions(self.replica), None
        for is_observed in step:
            if self._pauses_after is None:
                continue
            actions, duration_us = self._pauses_after
            self._pauses_after = (actions - 1, duration_us) if actions else None
            if not actions:
                self._rest_of_step = step
                self.pause()
                self._schedule.after(duration_us, self.resume)
                if not is_observed:
                    return
                break
        for observer in self._observers:
            observer.after_step(self)

    def _actions(self, replica: ShardedReplica) -> Iterator[bool]:
        """Take one step. Yields after each action whether the observers have seen all its writes."""
        driver = self._driver
        self.awake_ms += min(self._schedule.now_us, self._sleeps_until_us) // 1000 - self._slept_us // 1000
        for peer in replica.node.uncounted & self._links.keys():
            if self.refuses(replica.node.tokens[peer]):
                self._network.break_link(self.id, peer)
        driver.read_clock()
        yield False
        quiet = self._awaits_quiet and not (self._inbox or self._submitted)
        while inbox := self._inbox or self._submitted:  # clients' commands come last, as in the real event loop
            inbox.popleft()()
            yield False
        with self._applying_slowly(replica) if self.entry_us else nullcontext():
            yield from self._turn(replica, quiet)
        self._awaits_quiet = driver.awaits_quiet and not (quiet or driver.has_more)
        self._sleep(QUIET_US if self._awaits_quiet else 1000 * max(driver.pause_ms, self._scenario.tick_ms))
        if driver.has_more or self._inbox or self._submitted:
            self._wake()

    @contextmanager
    def _applying_slowly(self, replica: ShardedReplica) -> Iterator[None]:
        """Time stands still within a step, so a limit of one entry takes the place of the applier's time limit."""
        settings, applied = self._settings, replica.applied
        replica.follow_settings(replace(settings, apply_commands_max=1))
        yield
        replica.follow_settings(settings)
        if replica.applied > applied:
            self.compute(self.entry_us)

    def _turn(self, replica: ShardedReplica, quiet: bool) -> Iterator[bool]:
        applied, has_turned = replica.applied, False
        for actions, turn in enumerate(self._driver.steps(quiet)):
            if actions > ACTIONS_MAX:
                raise RuleBroken("a step ends", f"member {self.id} took over {ACTIONS_MAX} actions in one turn")
            if turn is not None:
                has_turned = True
                if turn.write is not None:
                    self._observe(turn.write)
            yield has_turned or replica.applied != applied

    def _observe(self, write: Write) -> None:
        if write.snapshot_position is not None:
            index, term = write.snapshot_position
            if index > len(self.log) or self.log[index - 1].term != term:
                self.log = self._committed[:index]
        for observer in self._observers:
            observer.on_write(self, write)
        if write.entries:
            self.log[write.entries[0].index - 1 :] = write.entries

    def _on_event(self, replica: ShardedReplica, event: Event) -> None:
        self._follow(replica, event)
        self.on_event(self, event)
        for observer in self._observers:
            observer.on_event(self, event)

    def _follow(self, replica: ShardedReplica, event: Event) -> None:
        """Do what the rest of a real member does."""
        if isinstance(event, ConsistencyVerdict):
            _require_equal_states(event)
        elif isinstance(event, ClientServed | WaitEnded | WaitLost):
            replica.wait_timeouts.cancel(event.ticket)
        elif isinstance(event, SettingsChanged) and self._users_index != replica.users.index:
            self._users_index = replica.users.index
            replica.retries.reconsider()
        elif isinstance(event, MembersChanged):
            for peer, group in replica.groups.foreign.items():
                if not self.lets_in(group):
                    self._network.break_link(self.id, peer)

    def _on_script_messages(self, messages: list[tuple[bytes, bytes, bool]]) -> None:
        for observer in self._observers:
            observer.on_script_messages(self, messages)

    def _allow(self, commands: list[list[bytes]]) -> None:
        for observer in self._observers:
            observer.on_allowed(commands, self._users_index)

    def _is_still_allowed(self, request: Request) -> bool:
        self._allow(request.commands)
        return True

    def _send(self, peer: int, message: PeerMessage) -> None:
        self._events.record(self.id, peer, message)
        for observer in self._observers:
            observer.on_send(self, peer, message)
        self._network.send(self.id, peer, message, self._links.to(peer))

    # ---- inputs from the network, the clients and the disk

    @_input
    def on_link_up(self, replica: ShardedReplica, peer: int, group: int, link: SimulatedLink) -> None:
        if peer in self._links:
            self._tell_link_down(replica, peer)
        foreign_group = 0 if group == self.group else group
        self._links[peer] = LinkEnd(link, foreign_group, close=lambda _: self._network.break_link(self.id, peer))
        self._events.record("up", self.id, peer, link.number)
        version = replica.machine.version
        if group != self.group:
            replica.groups.on_link_up(peer, group, version)
        else:
            if self.token:
                replica.node.on_token(peer, link.tokens[peer])
            replica.on_link_up(peer, version)
        for user in self._links.users:
            user.on_link_up(peer)

    def _link_down(self, replica: ShardedReplica, peer: int, link: SimulatedLink) -> None:
        if self._links.to(peer) is link:
            del self._links[peer]
            self._events.record("down", self.id, peer, link.number)
            self._tell_link_down(replica, peer)

    def _tell_link_down(self, replica: ShardedReplica, peer: int) -> None:
        replica.on_link_down(peer)
        for user in self._links.users:
            user.on_link_down(peer)

    def _on_message(self, replica: ShardedReplica, peer: int, message: PeerMessage) -> None:
        for user in self._links.users:
            if type(message) in user.receives:
                return user.on_message(peer, message)
        return (replica.groups.on_message if peer in replica.groups.foreign else replica.on_message)(peer, message)

    on_link_down = _input(_link_down)

    @_input
    def on_arrival(self, replica: ShardedReplica, peer: int, link: SimulatedLink, what: PeerMessage | bytes) -> None:
        if self._links.to(peer) is not link:
            return
        if not isinstance(what, bytes):
            self._on_message(replica, peer, what)
            return
        parser = link.streams[peer].parser
        try:
            messages = parser.feed(what)
        except ProtocolError:
            messages = []
        for message in messages:
            self._on_message(replica, peer, message)
        if parser.failed:
            self._network.break_link(self.id, peer)
            self._link_down(replica, peer, link)

    @_input
    def on_datagram(self, replica: ShardedReplica, peer: int, what: PeerMessage | bytes) -> None:
        if isinstance(what, bytes):
            (what,) = FrameParser().feed(what)
        replica.on_message(peer, what)

    @_input
    def post(self, _replica: ShardedReplica, action: Action) -> None:
        """Let the event loop run `action`, if the process lives until then."""
        action()

    def set_room(self, *, is_enough: bool) -> None:
        """Say whether the disk has room for entries. This stays so after a restart of the process."""
        self.has_room = is_enough
        self._measure_room()

    @_input
    def _measure_room(self, replica: ShardedReplica) -> None:
        replica.on_disk_measured(has_room=self.has_room)

    @_input
    def set_memory(self, replica: ShardedReplica, is_full: bool) -> None:
        """Say whether the memory is full. A restart frees it."""
        replica.admission.memory_is_full = is_full

    @_input
    def report_memory(self, replica: ShardedReplica, excess_bytes: int) -> None:
        """Say how much memory the member has to free. No data are exempt from eviction."""
        replica.eviction.on_measured(excess_bytes + replica.eviction.uncounted_bytes, room_bytes=1)

    @_input
    def report_changes(self, replica: ShardedReplica, keys: Container[bytes] | None) -> None:
        """Ask for `KeysChanged` events about these keys, as client-side caching does."""
        replica.groups.report_changes(keys)

    @_input
    def request_snapshot(self, replica: ShardedReplica) -> None:
        """Make the member take a snapshot, as BGSAVE does."""
        replica.snapshots.request(replica.applied)

    def submit(self, kind: Kind, commands: list[list[bytes]], database: int | list[int], responder: Responder) -> None:
        """Hand in a client's commands. `database`: that of all, or one for each."""
        for observer in self._observers:
            observer.on_submit(commands)
        self._submit(kind, commands, [database] * len(commands) if isinstance(database, int) else database, responder)

    @_input
    def _submit(
        self,
        replica: ShardedReplica,
        kind: Kind,
        commands: list[list[bytes]],
        selected: list[int],
        responder: Responder,
    ) -> None:
        size_bytes = sum(len(argument) for argv in commands for argument in argv)
        databases = {position: database for position, database in enumerate(selected) if database}
        self._allow(commands)
        system = any(map(replica.system_machine.is_system, commands))
        replica.router.submit(Request(kind, commands, databases, size_bytes, responder, INTERNAL, system))

    @_input
    def wait(self, replica: ShardedReplica, ticket: int, command: list[bytes], database: int = 0) -> None:
        """Let a client wait until `command` can be executed."""
        replica.router.waiting.begin(ticket, database, command)

    @_input
    def stop_waiting(self, replica: ShardedReplica, ticket: int) -> None:
        replica.router.waiting.stop(ticket)

    @_input
    def time_out(
        self,
        replica: ShardedReplica,
        ticket: int,
        command: list[bytes],
        database: int,
        then: Callable[[Error | None], None],
    ) -> None:
        """See `WaitTimeouts.begin`."""
        replica.wait_timeouts.begin(ticket, database, command, then)

    @_input
    def campaign(self, replica: ShardedReplica) -> None:
        """Make the member start an election, as if it had not heard from a leader for too long."""
        replica.node.campaign()
        replica.needs_turn = True

    @_input
    def trigger_election(self, replica: ShardedReplica) -> None:
        """Make the member start an election although there may be a leader, as an operator can."""
        with suppress(LeaseInForce):
            replica.trigger_election()


def _require_equal_states(verdict: ConsistencyVerdict) -> None:
    if verdict.differing:
        raise RuleBroken(
            "verification", f"after entry {verdict.index} the state of members {verdict.differing} differs"
        )

"""Sends each request of this member to the group that has its keys.

The member knows the owners from its own log, and from what the other leaders announce. This is only a hint: **the owner
checks**, by its own state. It does so for writes before they enter the log, for reads when they are answered, and for
waiting clients when they are reported. What is not for this group is sent back, as a whole and not executed. Its member
tries again when it hears of other owners, or a moment later. So clients see a pause.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Container, Mapping, Sequence
from functools import partial
from heapq import heapify, heappop, heappush
from itertools import count
from typing import Final

from raftkv.commands.command import WRITE, Kind
from raftkv.commands.failures import LEADERSHIP_LOST, MOVE_STUCK, NO_LEADER, OUTDATED, RIGHTS_CHANGED, Failure
from raftkv.commands.numbers import parse_integer
from raftkv.commands.replies import Error, Reply
from raftkv.commands.slots import DatabaseOwner
from raftkv.group.deferral import Submit, give_replies
from raftkv.group.events import KeysChanged, WaitEnded
from raftkv.group.part import Part, ReplicaContext, Tick
from raftkv.group.parts.blocking.clients import WaitingClients
from raftkv.group.parts.users import UserChanges
from raftkv.group.request import (
    ErrorResponder,
    Request,
    Responder,
    apart,
    by_age,
    databases_of,
    innermost,
    part_of,
    share_in,
)
from raftkv.group.sharding.coordinator import Coordinator, watch_in_groups
from raftkv.group.sharding.gathering import Gathering
from raftkv.group.sharding.locking import Locking
from raftkv.group.sharding.pipelines import joining, stops_of
from raftkv.group.sharding.placement import ALL_GROUPS, ALL_OWNERS, SEVERAL_GROUPS, Placement, fixed_group
from raftkv.group.sharding.remote_group import RemoteGroup
from raftkv.group.sharding.responders import InParts, Step, ToAllGroups
from raftkv.group.system.group_changes import keyspace_of
from raftkv.group.system.groups import NEVER_MOVED, Change, GroupTable, groups_command
from raftkv.group.system.machine import PASSWORD
from raftkv.machine.changes import EVERY_KEY
from raftkv.machine.interface import IN_DATABASE_0
from raftkv.machine.internal_commands import WATCH
from raftkv.redis.used_keys import unwrapped
from raftkv.settings import FIRST_GROUP
from raftkv.wire.resp_values import error_in

PAUSE_MS_MIN: Final = 5
PAUSE_MS_MAX: Final = 50
"""How long a request that has come back waits before its next attempt. The pause grows while nothing changes."""


class Routing(Part):
    def __init__(
        self, group: ReplicaContext, submit: Submit, waiting: WaitingClients, users: UserChanges, locking: Locking
    ) -> None:
        super().__init__(group)
        waiting.on_sent_back, users.requeue = self._wait_again, self.route_again
        users.holders += (self.take_older_than, locking.take_older_than)
        self.number = group.settings.group
        self.remote: dict[int, RemoteGroup] = {}
        self.fences: dict[int, int] = {}
        """Group -> its fence, as it has last told (`group/system/transactions.py`)."""

        self.locking = locking
        self._reported: Container[bytes] | None = None
        self._submit_here = submit
        self._waiting_here = waiting
        self._users = users
        self._node = group.node
        self._system_machine = group.state.system_machine
        self._databases = len(keyspace_of(self._system_machine).databases)
        self.placement = self._own_placement = Placement({}, self._databases)
        """The hints, and what this group's own state says."""

        self._busy: dict[RemoteGroup, None] = {}
        self._soon: deque[Request] = deque()
        self._later: list[tuple[int, int, Request]] = []
        """Heap of (from when on it may go, its place in the order of arrival, a request that has come back)."""

        self._places = count()
        self._told: Sequence[Mapping[int, DatabaseOwner]] = []
        """The owners in this group's state, and in those of the other leaders."""

        self._told_ms = self._timed_out_ms = 0
        """When they have changed last, and `Tick.timed_out_ms`."""

        self._unplaced: dict[int, tuple[int, int, list[bytes]]] = {}
        """Ticket -> (from when on it may go, database, command) of waiting clients that no group has."""

        self._unshared: deque[tuple[int, int, Callable[[], None]]] = deque()
        """(`shared_index` that all members need, when to stop waiting for that, what to do then)"""

        self._renewed_ms: dict[int, int] = {}
        """Session -> when it was last renewed in all groups."""

        self._led_ms = group.node.now_ms

    @property
    def _table(self) -> GroupTable | None:
        """None: this is a new group, which has not copied the users and the password yet. So it serves nobody."""
        return self._system_machine.groups

    def remote_group(self, number: int) -> RemoteGroup:
        if number not in self.remote:
            wake = partial(self._wake_group, number)
            remote = self.remote[number] = RemoteGroup(number, self.group, self._users, self.submit, wake)
            remote.waiting.on_sent_back, remote.wants_changes = self._wait_again, self._reported is EVERY_KEY
        return self.remote[number]

    def _wake_group(self, number: int) -> None:
        self._busy[self.remote[number]] = None
        self.wake()

    def is_down(self, number: int) -> bool:
        if number != self.number:
            return self.remote_group(number).is_down
        return self._node.leader_id is None and self._node.now_ms - self._led_ms > self.group.settings.no_leader_wait_ms

    def groups_that_are_up(self) -> list[int]:
        return [number for number in (self._table.present if self._table else ()) if not self.is_down(number)]

    def follow_owners(self) -> None:
        """Call this when the own state or that of another leader may have other owners."""
        own = {} if self._table is None else self._table.owners
        if own != self._own_placement.owners:
            self._own_placement = Placement(own, self._databases)
            self.group.events.append(KeysChanged([(None, 0)]))  # reads that wait here may have to wait elsewhere
        told = [own, *(remote.state.owners for remote in self.remote.values())]
        if told == self._told:
            return
        self._told, self._told_ms = told, self._node.now_ms
        owners: dict[int, DatabaseOwner] = {}
        for each in told:
            for number, owner in each.items():
                if number not in owners or owner.version > owners[number].version:
                    owners[number] = owner
        if owners != self.placement.owners:
            self.placement = Placement(owners, self._databases)
            self.group.events.append(KeysChanged([(None, 0)]))
        self._hurry()

    def _hurry(self) -> None:
        """What has come back may find its owner now."""
        now_ms = self._node.now_ms
        self._later = sorted((now_ms, place, request) for _, place, request in self._later)
        self._unplaced = {ticket: (now_ms, *each[1:]) for ticket, each in self._unplaced.items()}
        if self._later or self._unplaced:
            self.wake()

    def _next_attempt_ms(self, since_ms: int = 0) -> int:
        now_ms = self._node.now_ms
        return now_ms + min(max(PAUSE_MS_MIN, (now_ms - max(since_ms, self._told_ms)) // 2), PAUSE_MS_MAX)

    def on_first_copy(self) -> None:
        """This new group has let its clients in without knowing the cluster's users and password."""
        if self._system_machine.users.index or PASSWORD in self._system_machine.settings:
            for request in self.take_older_than(self._node.now_ms + 1):
                request.responder.on_not_done(RIGHTS_CHANGED)
            self._end_unplaced(list(self._unplaced), RIGHTS_CHANGED)

    def want_changes(self, keys: Container[bytes] | None) -> None:
        """Clients of this member want to hear of changes of these keys. They have read them. So unless they want to
        hear of every key, a group tells its changes only from the next request on."""
        self._reported = keys
        for number, remote in self.remote.items():
            if (keys is None and remote.wants_changes) or (keys is EVERY_KEY and not remote.wants_changes):
                remote.wants_changes = keys is not None
                self._wake_group(number)

    # ---- requests

    def submit(
        self,
        kind: Kind,
        commands: list[list[bytes]],
        databases: Mapping[int, int],
        size_bytes: int,
        responder: Responder,
        system: bool = False,
        clients: int = 1,
        cost: int = 0,
    ) -> None:
        """Takes the place of `Replica.submit`."""
        is_ready = self._system_machine.groups is not None and kind is not Kind.ADMIN
        group = self.placement.group_of_plain(commands, databases) if is_ready else None
        if group == self.number or not commands:
            return self._submit_here(kind, commands, databases, size_bytes, responder, system, clients, cost)
        request = Request(
            kind, commands, databases, size_bytes, responder, self._node.now_ms, system, None, clients, cost
        )
        return self.route_soon(request) if group is None else self._send(group, request)

    def ask(self, group: int, change: Change, then: Callable[[Reply], None]) -> None:
        """Submit a change of the groups to the group with this number. `then` gets the reply, or the error."""
        command = groups_command(change)
        step = Step(ErrorResponder(lambda _: None), 1, lambda replies: then(replies[0]), group)
        self.route_soon(Request(WRITE, [command], IN_DATABASE_0, len(command[1]), step, 0, system=True))

    def submit_change(self, group: int, change: Change, on_end: Callable[[Error | None], None]) -> None:
        """Like `ask`, if only success matters."""
        self.ask(group, change, lambda reply: on_end(error_in(reply)))

    def try_again(self, request: Request) -> None:
        """Like `route_again`, unless the request is too old, or its user's rights have changed."""
        self._users.try_again([request])

    def route_soon(self, request: Request) -> None:
        """Send a new request in the next turn. So no responder is called before `submit` has returned."""
        request.since_ms = self._node.now_ms
        self._soon.append(request)
        self.wake()

    def route_again(self, request: Request) -> None:
        """This request was certainly not executed."""
        for each in apart(request):
            each.refusals, each.goes_alone = None, True
            heappush(self._later, (self._next_attempt_ms(each.since_ms), next(self._places), each))
        self.wake()

    def route_later_part(self, request: Request) -> None:
        """Like `route_soon`, for commands that have waited for earlier ones. Users may have changed meanwhile."""
        if self._users.is_still_allowed(request):
            self.route_soon(request)
        else:
            request.responder.on_not_done(RIGHTS_CHANGED)

    def route_share(self, request: Request) -> None:
        """Like `route_later_part`, but the time limit goes on: slots may move again and again."""
        if request.since_ms < self._timed_out_ms:
            self._users.try_again([request])
        elif self._users.is_still_allowed(request):
            self._soon.append(request)
            self.wake()
        else:
            request.responder.on_not_done(RIGHTS_CHANGED)

    def _route(self, request: Request) -> None:
        if not request.commands:
            self._send(self.number, request)
        elif request.kind is Kind.ADMIN:
            self._route_to_member(request)
        elif self._table is None:
            self.route_again(request)
        elif isinstance(step := innermost(request.responder), Step) and step.group:
            if self._is_outdated(step, request):
                request.responder.on_not_done(OUTDATED)
            else:
                self._send(step.group, request)
        elif (plain := self.placement.group_of_plain(request.commands, request.databases)) is not None:
            self._send(plain, request)
        else:
            for each in apart(request):
                self._route_for_client(each)

    def _is_outdated(self, step: Step, request: Request) -> bool:
        if step.share:
            return step.share != self.placement.share_of(step.group, request)
        return step.placement not in (None, self.placement) and not self.placement.is_for(step.group, request)

    def _route_for_client(self, request: Request) -> None:
        groups = self.placement.groups_of(request.commands, request.databases)
        one_by_one = stops_of(groups)
        stops = joining(one_by_one, request, groups, self.placement)
        if len(stops) > 1:
            return InParts(self, request, stops).go_on([])
        if len(one_by_one) > 1:
            return Coordinator(self, self.group, request, partial(InParts(self, request, one_by_one).go_on, [])).go_on()
        group = groups[0]
        if group == SEVERAL_GROUPS:
            is_watch = unwrapped(request.commands[0])[0] == WATCH
            return watch_in_groups(self, request) if is_watch else Coordinator(self, self.group, request).go_on()
        if isinstance(group, Error):
            return request.responder.on_replies([group], 0, 1)
        if group == ALL_OWNERS:
            return Gathering(self, self.group, request).go_on()
        if request.system:
            self._renew_sessions(request)
        is_change_of_groups = request.commands[0][0].lower() == b"raft.groups"
        if group == ALL_GROUPS and not is_change_of_groups:
            return ToAllGroups(self, request).begin()
        if is_change_of_groups or any(fixed_group(unwrapped(argv)) == FIRST_GROUP for argv in request.commands):
            length, group = len(request.commands), FIRST_GROUP
            step = Step(request.responder, length, partial(self._answer_when_shared, request.responder))
            request = part_of(request, 0, length, step)
        return self._send(group, request)

    def _route_to_member(self, request: Request) -> None:
        """A command of an operator goes to the group of the member that it names."""
        name, *args = (word.lower() for word in request.commands[0])
        is_change = name == b"raft.node"
        named = parse_integer(b"".join(args[is_change : is_change + 1])) or 0
        is_addition = is_change and args[:1] == [b"add"]
        if is_addition and self._table is None:  # group 1 would not know the new member, which may lead soon
            return self.route_again(request)
        listed = None if self._table is None or named in self._node.members else self._table.group_of_member(named)
        group = listed or self.number
        if group != self.number and is_addition:
            error = Error(f"ERR member {named} is in group {group}: a member's number is unique in the whole cluster")
            return request.responder.on_replies([error], 0, 1)
        return self._send(group, request)

    def _send(self, number: int, request: Request) -> None:
        if number == self.number:
            self.group.admission.has_system = self.group.admission.has_system or request.system
            self.group.pending.requeue([request])
            self.group.ask_turn()
            return
        remote = self.remote.get(number) or self.remote_group(number)
        remote.wants_changes = self._reported is not None
        remote.context.pending.requeue([request])
        self._busy[remote] = None
        self.wake()

    def _renew_sessions(self, request: Request) -> None:
        """A numbered command renews its session only in one group. So renew it in all, after a third of its time."""
        sessions, now_ms = self._system_machine.sessions.table, self._node.now_ms
        for argv in request.commands:
            session_id = parse_integer(argv[1]) if len(argv) > 3 and argv[0].lower() == b"raft.once" else None
            if session_id is None or (session := sessions.get(session_id)) is None:
                continue
            if session_id not in self._renewed_ms or now_ms - self._renewed_ms[session_id] > session.ttl_ms // 3:
                if len(self._renewed_ms) > 2 * len(sessions):
                    self._renewed_ms = {each: ms for each, ms in self._renewed_ms.items() if each in sessions}
                self._renewed_ms[session_id] = now_ms
                for number in self.groups_that_are_up():
                    step = Step(request.responder, 1, lambda _: None, number)
                    keepalive = [b"RAFT.SESSION", b"KEEPALIVE", argv[1]]
                    self.route_soon(Request(WRITE, [keepalive], IN_DATABASE_0, 64, step, 0, system=True))

    def check_writes(self, requests: list[Request]) -> None:
        self.locking.hold_back_writes(requests)
        self.send_back(requests)

    def check_reads(self, requests: list[Request]) -> None:
        self.send_back(requests)
        self.locking.hold_back_reads(requests)

    def send_back(self, requests: list[Request]) -> None:
        """The owner's check: take out of `requests` what this group must not execute."""
        placement, number = self._own_placement, self.number
        is_ready = self._table is not None
        wrong = [each for each in requests if each.commands and not (is_ready and placement.is_for(number, each))]
        if wrong:
            gone = set(wrong)
            requests[:] = [each for each in requests if each not in gone]
        for request in wrong:
            if request.responder.remote:
                request.responder.on_not_done(LEADERSHIP_LOST)
            else:
                self._users.try_again([request])

    def is_here(self, argv: list[bytes], database: int) -> bool:
        """The same check for one command. A follower may hear from another leader that its state is outdated."""
        own, hinted = self._own_placement, self.placement
        if not self.has_part_of(database) or not argv:
            return False
        if own.groups[database] == self.number == hinted.groups[database]:
            return True
        return own.group_of(argv, database) == self.number == hinted.group_of(argv, database)

    def has_part_of(self, database: int) -> bool:
        return self._table is not None and self.number in self._own_placement.holders.get(database, ())

    def refusal_of(self, argv: list[bytes], database: int) -> Error | None:
        group = self.placement.group_of(argv, database) if database in self.placement.spread else None
        return group if isinstance(group, Error) else None

    def take_older_than(self, since_ms: int) -> list[Request]:
        """Take the requests that arrived before `since_ms`, and that have not left this member."""
        taken, rest = by_age(self._soon, since_ms)
        taken += [request for _, _, request in sorted(self._later) if request.since_ms < since_ms]
        self._soon = deque(rest)
        self._later = [each for each in self._later if each[2].since_ms >= since_ms]
        heapify(self._later)
        return taken + [each for remote in self._busy for each in remote.context.pending.give_up_older_than(since_ms)]

    # ---- waiting clients

    def begin(self, ticket: int, database: int, command: list[bytes]) -> None:
        """Takes the place of `WaitingClients.begin`."""
        number = self.placement.group_of(command, database)
        if self._table is None:
            self._wait_again(ticket, database, command)
        elif isinstance(number, Error):
            self.group.events.append(WaitEnded(ticket, number))
            self.wake()
        elif number == self.number:
            self._waiting_here.begin(ticket, database, command)
        else:
            self.remote_group(number).waiting.begin(ticket, database, command)

    def stop(self, ticket: int) -> None:
        if ticket in self._unplaced:
            self._end_unplaced([ticket])
            self.wake()
        for waiting in (self._waiting_here, *(remote.waiting for remote in self.remote.values())):
            if ticket in waiting.tickets:
                waiting.stop(ticket)

    def _end_unplaced(self, tickets: list[int], refusal: Error | None = None) -> None:
        for ticket in tickets:
            del self._unplaced[ticket]
            self.group.events.append(WaitEnded(ticket, refusal))

    def _wait_again(self, ticket: int, database: int, command: list[bytes]) -> None:
        self._unplaced[ticket] = self._next_attempt_ms(), database, command
        self.wake()

    # ---- changes of what all groups share

    def _answer_when_shared(self, client: Responder, replies: list[Reply]) -> None:
        """FUNCTION LOAD may be followed by an FCALL in any group, and CONFIG SET by a CONFIG GET at any member. So
        answer when all connected members have what group 1 shares now. Groups that are down do not count, and a slow
        member counts only for a while."""
        first, table = self.remote.get(FIRST_GROUP), self._table
        index = max(first.newest_shared_index if first else 0, table.shared_index if table else 0)
        due_ms = self._node.now_ms + self.group.settings.no_leader_wait_ms
        self._unshared.append((index, due_ms, partial(give_replies, client, replies)))
        self.wake()

    def _is_shared(self, index: int) -> bool:
        links, known = self.group.links, self._users.shared_known
        own = links.connected.intersection(self._node.members)  # others get no entries
        groups = {**dict.fromkeys((self._node.id, *own), self.number), **links.foreign}
        present = self.groups_that_are_up()
        return all(known.get(member, 0) >= index for member, number in groups.items() if number in present)

    # ---- turns and time

    def poll(self) -> bool:
        now_ms = self._node.now_ms
        while self._unshared and (now_ms >= self._unshared[0][1] or self._is_shared(self._unshared[0][0])):
            self._unshared.popleft()[2]()
        while self._later and self._later[0][0] <= now_ms:
            request = heappop(self._later)[2]
            if request.since_ms < self._timed_out_ms and (error := self._held_up(request)) is not None:
                request.responder.on_not_done(error)
            else:
                self._soon.append(request)
        while self._soon:
            self._route(self._soon.popleft())
        if self._unplaced and self._table is not None:
            for ticket in [ticket for ticket, each in self._unplaced.items() if each[0] <= now_ms]:
                self.begin(ticket, *self._unplaced.pop(ticket)[1:])
        for remote in list(self._busy):
            if not remote.poll():
                del self._busy[remote]
        return bool(self._busy or self._soon or self._later or self._unplaced or self._unshared)

    def _held_up(self, request: Request) -> Failure | None:
        """Return the error for a request that has come back for too long, if a portion of its database is given and not
        taken. All others end as after a failover (`UserChanges.try_again`)."""
        if self._table is None or (move := self._table.move) is None:
            return None
        target = self._table if move.target == self.number else self.remote_group(move.target).state
        given, taken = (each.owners.get(move.database, NEVER_MOVED).version for each in (self.placement, target))
        is_concerned = share_in(request) or move.database in databases_of(request.commands, request.databases)
        if given <= taken or not is_concerned:
            return None
        return MOVE_STUCK.format(database=move.database, source=move.source, target=move.target)

    def on_tick(self, tick: Tick) -> None:
        self._timed_out_ms = tick.timed_out_ms
        if self._node.leader_id is not None:
            self._led_ms = tick.now_ms
        for remote in self.remote.values():
            remote.on_tick(tick)
        if self._table is None:
            error, since_ms = self.group.named(NO_LEADER), tick.leaderless_ms
            for request in self.take_older_than(since_ms):
                request.responder.on_not_done(error)
            self._end_unplaced([ticket for ticket, each in self._unplaced.items() if each[0] < since_ms], error)

    def on_settings(self) -> None:
        for remote in self.remote.values():
            remote.context.settings = self.group.settings

"""The simulated network: links that behave like TCP connections, cuts, and single messages that may get lost.

Links. A link has one ordered stream in each direction. When a link breaks, some messages that were on the way still
arrive. Each end notices the break at its own time. A new link is made as soon as both members can reach each other.
Members of different groups must also have heard of each other. If a member has two processes (`replacements.py`),
either may get the link.

Cuts. While a direction is cut, nothing arrives there. If the cut ends soon, the stream goes on where it stopped, as TCP
does. Otherwise the link breaks.

Datagrams. With `Scenario.datagrams`, Raft's messages do not use the links. Each message travels alone: it may be lost,
repeated, or arrive very late, even after a crash of the sender or the receiver. The consensus core must work all the
same. Forwarded commands always use links, because they must arrive at most once and in order. One rule of the core
needs links: a leader learns of a follower's restart before it gets that follower's answer to a heartbeat.

Frames. With `Scenario.frames`, messages are sent as bytes, which are cut at random places and sometimes damaged.
"""

from collections.abc import Mapping
from random import Random
from typing import Protocol

from msgspec.structs import replace

from raftkv.raft.messages import Append, HeartbeatReply, RaftMessage
from raftkv.wire.peer import FrameParser, LivenessHeartbeat, PeerMessage, encode_frame
from tests.simulator.scenario import Scenario
from tests.simulator.schedule import Schedule

RAFT_MESSAGES: tuple[type, ...] = RaftMessage.__args__


class Endpoint(Protocol):
    """The methods of a member that the network uses."""

    id: int
    is_gone: bool
    token: int

    @property
    def is_up(self) -> bool: ...

    @property
    def is_responsive(self) -> bool: ...

    @property
    def group(self) -> int: ...

    def dials(self, peer: int) -> bool: ...

    def lets_in(self, group: int) -> bool: ...

    def refuses(self, token: int) -> bool: ...

    def on_link_up(self, peer: int, group: int, link: SimulatedLink) -> None: ...

    def on_link_down(self, peer: int, link: SimulatedLink) -> None: ...

    def on_arrival(self, peer: int, link: SimulatedLink, what: PeerMessage | bytes) -> None: ...

    def on_datagram(self, peer: int, what: PeerMessage | bytes) -> None: ...

    def on_liveness(self, peer: int, link: SimulatedLink, liveness: LivenessHeartbeat) -> None: ...


class LinkStream:
    """One direction of a link. `floor_us`: the next message arrives after this time, so that the order is kept.
    `stalled`: messages that wait because the direction is cut."""

    def __init__(self, floor_us: int) -> None:
        self.floor_us = floor_us
        self.delayed_until_us = 0
        self.arrives_until_us = 1 << 62
        self.stalled: list[PeerMessage | bytes] = []
        self.parser = FrameParser()


class SimulatedLink:
    """`number` distinguishes the link from earlier links between the same members. `streams`: one for each sender.
    `ends`, `tokens`: member -> its process, and the token that it has named."""

    def __init__(self, number: int, caller: Endpoint, acceptor: Endpoint, now_us: int) -> None:
        self.number = number
        self.pair = pair = caller.id, acceptor.id
        self.ends = {caller.id: caller, acceptor.id: acceptor}
        self.tokens = {member: end.token for member, end in self.ends.items()}
        self.alive = True
        self.streams = {member: LinkStream(now_us) for member in pair}


class Network:
    def __init__(self, schedule: Schedule, random: Random, scenario: Scenario) -> None:
        self._schedule = schedule
        self._random = random
        self._scenario = scenario
        self._members: Mapping[int, Endpoint] = {}
        self._links: dict[tuple[int, int], SimulatedLink] = {}
        self._cut: set[tuple[int, int]] = set()
        self._count = 0
        self._unnoticed_crashes: set[tuple[int, int]] = set()
        """(member, peer) if the peer has not had a new link since the member crashed."""

        self.without_announcements: set[int] = set()
        """Members that seem to ignore announcements, because their Appends arrive without them."""

        self.old_processes: dict[int, Endpoint] = {}
        """Member -> a process of it whose place was taken, and that dials."""

        self.rough = True
        """While True, datagrams get lost and frames get damaged."""

    def attach(self, members: Mapping[int, Endpoint]) -> None:
        self._members = members
        for a in members:
            for b in members:
                if a < b:
                    self._schedule.after(self._delay_us(), self._connect, (a, b))

    def on_added(self, member: int) -> None:
        """`member` is new in the mapping that `attach` has got."""
        for other in sorted(self._members.keys() - {member}):
            self._schedule.after(self._random.randint(1000, 500_000), self._connect, _pair(member, other))

    # ---- cuts

    def cut(self, sender: int, receiver: int) -> None:
        """Deliver nothing from `sender` to `receiver` until `heal`."""
        self._cut.add((sender, receiver))
        link = self._links.get(_pair(sender, receiver))
        if link is not None:
            self._schedule.after(self._random.randint(200_000, 3_000_000), self._break_if_cut, link)

    def heal(self, sender: int, receiver: int) -> None:
        """End a cut. Messages that waited are delivered."""
        self._cut.discard((sender, receiver))
        link = self._links.get(_pair(sender, receiver))
        if link is not None and link.alive:
            stalled, link.streams[sender].stalled = link.streams[sender].stalled, []
            for what in stalled:
                # Deliver now. Later they would be overtaken by messages that are on the way.
                link.ends[receiver].on_arrival(sender, link, what)

    def delay(self, sender: int, receiver: int, duration_us: int) -> None:
        """Hold back what `sender` sends to `receiver` on their link, but not its liveness heartbeats, for
        `duration_us`."""
        link = self._links.get(_pair(sender, receiver))
        if link is not None:
            stream = link.streams[sender]
            stream.floor_us = stream.delayed_until_us = max(stream.floor_us, self._schedule.now_us + duration_us)

    def delivers(self, a: int, b: int) -> bool:
        """Whether these members have a link that is neither cut nor delayed."""
        link = self._links.get(_pair(a, b))
        if link is None or self._is_cut(link.pair) or link.ends != {a: self._members[a], b: self._members[b]}:
            return False
        return all(stream.delayed_until_us <= self._schedule.now_us for stream in link.streams.values())

    def heal_all(self) -> None:
        for sender, receiver in sorted(self._cut):
            self.heal(sender, receiver)

    def _is_cut(self, pair: tuple[int, int]) -> bool:
        return pair in self._cut or (pair[1], pair[0]) in self._cut

    # ---- links

    def break_link(self, a: int, b: int) -> None:
        link = self._links.get(_pair(a, b))
        if link is not None:
            self._break(link)

    def on_crash(self, process: Endpoint) -> None:
        self._unnoticed_crashes.update((process.id, peer) for peer in self._members)
        self.break_links_of(process)

    def break_links_of(self, process: Endpoint) -> None:
        for link in [link for link in self._links.values() if process in link.ends.values()]:
            self._break(link)

    def _break_if_cut(self, link: SimulatedLink) -> None:
        if link.alive and self._is_cut(link.pair):
            self._break(link)

    def _break(self, link: SimulatedLink) -> None:
        if not link.alive:
            return
        link.alive = False
        del self._links[link.pair]
        now_us = self._schedule.now_us
        for sender, receiver in (link.pair, link.pair[::-1]):
            is_cut = (sender, receiver) in self._cut
            until_us = now_us + self._random.choice((0, 0 if is_cut else self._delay_us()))
            link.streams[sender].arrives_until_us = until_us
            # Sometimes a member notices the break late, and goes on sending.
            heard_us = until_us + self._random.choice((1, 1, 1, self._random.randint(1, 400_000)))
            self._schedule.at(heard_us, link.ends[receiver].on_link_down, sender, link)
        self._schedule.after(self._random.randint(1000, 150_000), self._connect, link.pair)

    def _connect(self, pair: tuple[int, int]) -> None:
        """Make a new link. The member with the lower id connects. A paused process does not complete the handshake."""
        caller, acceptor = map(self._process_of, pair)
        if pair in self._links or caller.is_gone or acceptor.is_gone:
            return
        if (
            not (caller.is_responsive and acceptor.is_responsive)
            or self._is_cut(pair)
            or not _may_link(caller, acceptor)
        ):
            self._schedule.after(self._random.randint(10_000, 80_000), self._connect, pair)
            return
        self._count += 1
        link = self._links[pair] = SimulatedLink(self._count, caller, acceptor, self._schedule.now_us)
        self._tell_link(acceptor, caller, link)
        stream = link.streams[acceptor.id]
        stream.floor_us += self._delay_us()  # the reply of the handshake arrives before everything else
        self._schedule.at(stream.floor_us, self._on_handshake_done, link, caller, acceptor)

    def _process_of(self, member: int) -> Endpoint:
        if member in self.old_processes and self._random.random() < 0.7:
            return self.old_processes[member]
        return self._members[member]

    def _on_handshake_done(self, link: SimulatedLink, caller: Endpoint, acceptor: Endpoint) -> None:
        if link.alive:
            self._tell_link(caller, acceptor, link)

    def _tell_link(self, member: Endpoint, peer: Endpoint, link: SimulatedLink) -> None:
        self._unnoticed_crashes.discard((peer.id, member.id))
        member.on_link_up(peer.id, peer.group, link)

    # ---- messages

    def send(self, sender: int, receiver: int, message: PeerMessage, link: SimulatedLink | None) -> None:
        """`link` is the link that the sender believes to have; it may be broken."""
        if receiver in self.without_announcements and isinstance(message, Append):
            message = replace(message, synced=0)
        if self._scenario.datagrams and isinstance(message, RAFT_MESSAGES):
            self._send_datagram(sender, receiver, message)
        elif link is not None and link.alive:
            if not self._scenario.frames:
                self._stream(link, sender, receiver, message)
                return
            for piece in self._pieces(encode_frame(message)):
                self._stream(link, sender, receiver, piece)

    def send_liveness(self, sender: int, receiver: int, link: SimulatedLink, liveness: LivenessHeartbeat) -> None:
        """Send a liveness heartbeat. Liveness heartbeats use a connection of their own, which lives as long as the
        link."""
        if link.alive and (sender, receiver) not in self._cut:
            # This delay must not be random. Another random number here would change the runs of all existing seeds.
            self._schedule.after(self._scenario.delay_us[1], link.ends[receiver].on_liveness, sender, link, liveness)

    def _pieces(self, frame: bytes) -> list[bytes]:
        random = self._random
        if self.rough and self._scenario.damage and random.random() < self._scenario.damage:
            damaged = bytearray(frame)
            damaged[random.randrange(len(frame))] ^= 1 << random.randrange(8)
            frame = bytes(damaged)
        if random.random() < 0.8:
            return [frame]
        middle = random.randrange(len(frame))
        return [frame[:middle], frame[middle:]]

    def _stream(self, link: SimulatedLink, sender: int, receiver: int, what: PeerMessage | bytes) -> None:
        stream = link.streams[sender]
        stream.floor_us = max(stream.floor_us + 1, self._schedule.now_us + self._delay_us())
        self._schedule.at(stream.floor_us, self._arrive, link, sender, receiver, what)

    def _arrive(self, link: SimulatedLink, sender: int, receiver: int, what: PeerMessage | bytes) -> None:
        stream = link.streams[sender]
        if self._schedule.now_us > stream.arrives_until_us:
            return
        if link.alive and (sender, receiver) in self._cut:
            stream.stalled.append(what)
        else:
            link.ends[receiver].on_arrival(sender, link, what)

    def _send_datagram(self, sender: int, receiver: int, message: PeerMessage) -> None:
        scenario, random = self._scenario, self._random
        if receiver not in self._members:  # it was added, and has not started yet
            return
        if isinstance(message, HeartbeatReply) and (sender, receiver) in self._unnoticed_crashes:
            return
        copies = 1
        if self.rough:
            if (sender, receiver) in self._cut or random.random() < scenario.loss:
                return
            copies += random.random() < scenario.repeat
        what = encode_frame(message) if scenario.frames else message
        for _ in range(copies):
            delay_us = self._delay_us()
            if self.rough and random.random() < scenario.straggle:
                delay_us += random.randint(1000, 1_500_000)
            self._schedule.after(delay_us, self._members[receiver].on_datagram, sender, what)

    def _delay_us(self) -> int:
        return self._random.randint(*self._scenario.delay_us)


def _may_link(a: Endpoint, b: Endpoint) -> bool:
    if a.group == b.group:
        return not (a.refuses(b.token) or b.refuses(a.token))
    return a.lets_in(b.group) and b.lets_in(a.group) and (a.dials(b.id) or b.dials(a.id))


def _pair(a: int, b: int) -> tuple[int, int]:
    return (a, b) if a < b else (b, a)

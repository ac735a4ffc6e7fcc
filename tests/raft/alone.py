"""One member under test. The test plays the other members: it sends their messages, and reads the answers."""

from collections.abc import Iterable

from raftkv.raft.messages import Append, AppendReply, Entry, EntryKind, RaftMessage, VoteReply, VoteRequest
from raftkv.raft.node import Node
from raftkv.raft.state import Role
from tests.raft.harness import Cluster, Observer


def entries(first: int, *terms: int) -> list[Entry]:
    """Return consecutive entries with these terms, from index `first`. Their data depends only on index and term."""
    return [
        Entry(index, term, int(EntryKind.COMMANDS), b"%d/%d" % (index, term)) for index, term in enumerate(terms, first)
    ]


class Alone(Observer):
    """Member 1 of a cluster with `count` members. Its durable log has entries of these `terms`. `term` is its present
    term (by default that of the last entry)."""

    def __init__(self, terms: Iterable[int] = (), *, term: int | None = None, count: int = 3, **settings: int) -> None:
        self._sent: list[tuple[int, RaftMessage]] = []
        self.cluster = Cluster(count, observer=self, **settings)
        self.cluster.write_log(1, terms, term=term)

    @property
    def node(self) -> Node:
        return self.cluster[1]

    def on_sent(self, sender: int, receiver: int, message: RaftMessage) -> None:
        if sender == 1:
            self._sent.append((receiver, message))

    def sent(self, kind: type | None = None) -> list[tuple[int, RaftMessage]]:
        """Return the messages that the member has sent since the last call."""
        sent, self._sent = self._sent, []
        return [(to, message) for to, message in sent if kind is None or isinstance(message, kind)]

    def receives(self, sender: int, message: RaftMessage) -> list[RaftMessage]:
        """Deliver a message. Return what the member sends back to the sender at once."""
        self.sent()
        self.cluster.inject(sender, 1, message)
        return [message for to, message in self.sent() if to == sender]

    def answer(self, sender: int, message: RaftMessage) -> RaftMessage:
        """Deliver a message. Return the only message that the member sends back at once."""
        answers = self.receives(sender, message)
        assert len(answers) == 1, answers
        return answers[0]

    def time_passes(self, by_ms: int) -> None:
        self.cluster.tick(1, by_ms)

    def terms(self) -> list[int]:
        return self.cluster.terms_of(1)

    def restarts(self) -> None:
        self.cluster.restart(1)

    def becomes_candidate(self) -> int:
        """Start an election, and let all others grant the pre-vote. Return the new term."""
        self.cluster.campaign(1)
        for peer in self.node.peers:
            if self.node.role is Role.PRE_CANDIDATE:
                self.cluster.inject(peer, 1, VoteReply(self.node.term + 1, True, True))
        assert self.node.role is Role.CANDIDATE
        return self.node.term

    def becomes_leader(self) -> int:
        """Let all others elect the member. Return the term."""
        term = self.becomes_candidate()
        for peer in self.node.peers:
            self.cluster.inject(peer, 1, VoteReply(term, True, False))
        assert self.node.role is Role.LEADER
        return term

    def follows(self, leader: int, term: int) -> None:
        """Let the member accept an empty append of this leader at the start of the log."""
        answer = self.answer(leader, Append(term, 0, 0, 0, []))
        assert isinstance(answer, AppendReply)
        assert answer.accepted


def vote_request(term: int, last_index: int = 0, last_term: int = 0) -> VoteRequest:
    return VoteRequest(term, last_index, last_term, False)


def granted(answer: RaftMessage) -> bool:
    assert isinstance(answer, VoteReply)
    return answer.granted


def accepted(term: int, match_index: int) -> AppendReply:
    """Return the answer of a follower after an append from the start of the log: its log agrees up to `match_index`."""
    return AppendReply(term, True, 0, match_index, 0, 0)

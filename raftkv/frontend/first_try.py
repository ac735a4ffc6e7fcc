"""What happens to a command that may wait for a key, such as BLPOP, outside of MULTI.

    BLPOP q 5 ──> an element is there    an ordinary write takes it (`FirstTry`)
              ├─> the key is not here    the same: the write finds out
              └─> otherwise              the client waits (parts/blocking/clients.py)

This member's state may be behind. So it may see an element that is gone already. Then the write finds nothing, and the
client waits, too. Or it may not see an element that is there. Then the leader serves the client as soon as it hears
that the client waits, or sends it back if the key has another type.

The dispatcher submits a first try alone (`execute`). The fast path adds it to the batch of its pass. If its client
leaves meanwhile, see `parts/blocking/first_tries.py`.
"""

from collections.abc import Sequence
from typing import Final

from raftkv.commands.command import READ, Command
from raftkv.commands.refusals import Refused
from raftkv.commands.replies import Encoded, Error, NullArray, Reply
from raftkv.frontend.access import redirection
from raftkv.frontend.frontend import ClientState
from raftkv.frontend.internal_requests import InternalRequest
from raftkv.frontend.no_reply import NoReply
from raftkv.machine.envelope import inside_once, is_once
from raftkv.wire.resp_encode import NULLS

_FEW_ARGS: Final = 16
_ARG_COST: Final = 25
"""The cost of each further argument. The client begins to wait for all its keys in the turn that answers its read, so a
read round must not have many such commands."""


def wait_ms_of(client: ClientState, spec: Command, argv: list[bytes]) -> int | Error | None:
    """Return how many milliseconds the client wants to wait for a key. 0 means for ever, and None not at all, as with
    an XREAD without BLOCK. An Error is the reply to a malformed command.

    If the command in a RAFT.ONCE may have to wait, so may the whole. Its reply is kept, so that a repeated command gets
    the same element again."""
    if client.never_blocks:
        return None
    if is_once(argv):
        argv = inside_once(argv)
        inner = client.frontend.commands.lookup(argv[0])
        if inner is None or not inner.takes(len(argv)):
            return None
        spec = inner
    try:
        return None if spec.wait_ms is None else spec.wait_ms(argv)
    except Refused as refused:
        return refused.reply


def execute(client: ClientState, wait_ms: int | Error, spec: Command, argv: list[bytes]) -> Reply | NoReply:
    """Execute a command whose client wants to wait. `wait_ms`: see `wait_ms_of`."""
    if isinstance(wait_ms, Error):
        return wait_ms
    if client.frontend.waiting.is_holding:
        return client.frontend.waiting.hold(client)
    if needs_first_try(client, spec, argv):
        return FirstTry(client, spec, argv, wait_ms).submit(spec.kind, argv, sum(map(len, argv)), blocking_cost(argv))
    return redirection(client, spec, argv) or block_at_once(client, spec, argv, wait_ms)


def blocking_cost(argv: list[bytes]) -> int:
    """Return the cost of beginning to wait for all keys of a command."""
    return max(0, len(argv) - _FEW_ARGS) * _ARG_COST


def needs_first_try(client: ClientState, spec: Command, argv: list[bytes]) -> bool:
    if spec.kind is READ:
        # The client waits for what is new to this member. Without a linearizable read, this member could be behind,
        # and take an older entry for one that came after the `$` of XREAD.
        return True
    # A RAFT.ONCE has no first try, because its session would keep the null.
    return not spec.is_system and client.frontend.replica.keys.can_answer(argv, client.db) is not False


def block_at_once(client: ClientState, spec: Command, argv: list[bytes], wait_ms: int) -> NoReply:
    """Block without a first try, which would have counted the command and created the consumer of XREADGROUP."""
    client.uncounted = argv
    client.frontend.waiting.write_side_effects(argv, client.db)
    return _wait(client, spec, argv, wait_ms)


def _wait(client: ClientState, spec: Command, argv: list[bytes], timeout_ms: int) -> NoReply:
    if client.tracking is not None:
        client.tracking.on_blocked(spec, argv)
    return client.frontend.waiting.begin(client, argv, timeout_ms, only_reads=spec.kind is READ)


class FirstTry(InternalRequest):
    """The command as an ordinary write, because there seems to be an element. Another client may be faster. Then
    the reply is null, and the client begins to wait. A command that only reads always begins like this."""

    def __init__(self, client: ClientState, spec: Command, argv: list[bytes], timeout_ms: int) -> None:
        super().__init__(client, argv)
        self._spec = spec
        self._timeout_ms = timeout_ms
        client.frontend.first_tries.in_flight.add(client)

    def end(self) -> None:
        """The command is no longer in flight."""
        self.client.frontend.first_tries.in_flight.discard(self.client)

    def fail(self, error: Error) -> None:
        self.end()
        super().fail(error)

    def on_replies(self, replies: list[Reply], start: int, stop: int) -> None:  # noqa: ARG002
        reply = replies[start]
        self._answer(reply, is_null=reply is None or isinstance(reply, NullArray))

    def on_encoded(self, replies: Sequence[bytes]) -> None:
        self._answer(Encoded(replies[0]), is_null=replies[0] in NULLS)

    def _answer(self, reply: Reply, *, is_null: bool) -> None:
        self.end()
        client = self.client
        if is_null and not client.closed:
            client.pipeline = []
            _wait(client, self._spec, self.argv, self._timeout_ms)
        else:
            client.frontend.first_tries.answer(client, self.argv, reply)

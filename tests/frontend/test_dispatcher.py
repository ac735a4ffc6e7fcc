"""Some replies of a pipeline are known at once, others come later. All are sent in the order of the commands."""

from collections.abc import Callable

from raftkv.commands.replies import OK, Simple
from raftkv.frontend.dispatcher import AWAITED, HIDDEN, ReplySlots
from tests.support.cluster import Client, Cluster


def test_replies_that_come_later_take_their_places() -> None:
    slots = ReplySlots()
    slots.append(b"first")
    slots.append(AWAITED)
    slots.append(None)
    slots.append(AWAITED)
    assert slots.filled([2, [4]]) == [b"first", 2, None, [4]]


def test_a_hidden_reply_takes_its_place_and_is_not_shown() -> None:
    slots = ReplySlots()
    slots.append(HIDDEN)
    slots.append(b"own")
    slots.append(AWAITED)
    assert slots.filled([b"not this", b"this"]) == [b"own", b"this"]


def test_replies_do_not_wait_for_a_transaction_that_goes_alone(client: Client) -> None:
    """The connection answers ECHO itself, so EXEC needs a request of its own."""
    replies = client.pipeline("PING", "MULTI", "SET a 1", "ECHO x", "EXEC", "GET a")
    assert replies == [Simple("PONG"), OK, Simple("QUEUED"), Simple("QUEUED"), [OK, b"x"], b"1"]


def test_reads_of_streams_that_do_not_wait_go_with_other_commands(make_cluster: Callable[..., Cluster]) -> None:
    client = make_cluster().connect()
    client.pipeline("XADD s 1-1 f v", "XGROUP CREATE s g 0")
    index = client.connection.frontend.replica.applied
    lines = ["SET a 1", "XREADGROUP GROUP g me STREAMS s >", "XREAD STREAMS s 0", "PING"]
    entries = [[b"s", [[b"1-1", [b"f", b"v"]]]]]
    assert client.pipeline(*lines) == [OK, entries, entries, Simple("PONG")]
    assert client.connection.frontend.replica.applied == index + 1

"""Which messages are sent over which link, and when."""

from raftkv.replica.outbound import Outbound
from raftkv.wire.peer import ForwardUnknown

REFUSAL = ForwardUnknown(1, "")


def test_a_message_for_one_link_is_never_sent_over_another() -> None:
    links = Outbound()
    links.on_up(2)
    number = links.number_of(2)
    assert links.send_on(2, number, REFUSAL)
    links.on_down(2)
    assert links.sends == [], "the message was lost with its link"
    assert not links.send_on(2, number, REFUSAL)
    links.on_up(2)
    assert not links.send_on(2, number, REFUSAL), "the peer may have restarted, and knows nothing of this request"
    assert links.send_on(2, links.number_of(2), REFUSAL)

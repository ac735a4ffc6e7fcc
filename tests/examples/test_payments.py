"""The payments example, and with it private writes."""

import pytest

import raftkv
from examples.payments import Declined, Paid, Payments
from raftkv.errors import CommandError
from raftkv.testing import Harness
from tests.integration.cluster import Cluster, ReplyError, wait_until
from tests.support.embedding import FAST


def test_each_payment_ends_with_its_own_class():
    harness = Harness(Payments)
    paid, declined = (harness.invoke(Payments.start, card, 1999) for card in ("4242", "0000"))
    assert paid.version == 7
    assert harness.invoke(Payments.result, paid) is None
    harness.run_effects()
    assert isinstance(harness.invoke(Payments.result, paid), Paid)
    assert harness.invoke(Payments.result, declined) == Declined("no funds")
    with pytest.raises(CommandError, match="cents must be greater than 0"):
        harness.invoke(Payments.start, "4242", -5)


def test_the_harness_can_call_a_private_write():
    harness = Harness(Payments)
    harness.invoke(Payments.paid, payment := harness.invoke(Payments.start, "0000", 1), "by hand")
    assert harness.invoke(Payments.result, payment) == Paid("by hand")


def test_a_private_write_cannot_block():
    with pytest.raises(raftkv.DeclarationError, match="cannot have wait_until"):
        raftkv.write(private=True, wait_until=lambda _: True)


async def test_an_embedding_program_is_a_client_like_any_other(tmp_path):
    async with raftkv.open_server(Payments, data=tmp_path, settings=FAST) as server:
        payment = await server.invoke(Payments.start, "0000", 1)
        session = await server.write("RAFT.SESSION", "OPEN")
        for before in (), ("RAFT.ONCE", session, 1):
            with pytest.raises(CommandError, match=r"unknown command 'payment\.paid'"):
                await server.write(*before, "payment.paid", str(payment), "forged")


@pytest.mark.processes
@pytest.mark.long
def test_only_effects_cause_private_writes(tmp_path):
    with Cluster(tmp_path, 3, "--machine", "examples.payments:Payments") as cluster:
        with cluster.wait_leader().client() as client:
            payment, session = client("PAYMENT.START", "0000", 1), client("RAFT.SESSION", "OPEN")
            result = wait_until("the effect has recorded its result", lambda: client("PAYMENT.RESULT", payment))
        for member in cluster:
            with member.client() as client:
                assert b"payment.start" in client("COMMAND", "LIST")
                for listing in ("COMMAND",), ("COMMAND", "DOCS"), ("ACL", "CAT", "write"):
                    assert "payment.paid" not in repr(client(*listing))
                for before in (), ("RAFT.ONCE", session, 1):
                    with pytest.raises(ReplyError, match="unknown command"):
                        client(*before, "Payment.Paid", payment, "forged")
                client("MULTI")
                with pytest.raises(ReplyError, match="unknown command"):
                    client("PAYMENT.PAID", payment, "forged")
                with pytest.raises(ReplyError, match="EXECABORT"):
                    client("EXEC")
                assert client("PAYMENT.RESULT", payment) == result

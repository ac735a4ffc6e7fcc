"""The next batch is prepared while one is in flight."""

import pytest
import trio

from raftkv.import_export.overlap import send_overlapped


def batches(events, error=None):
    for number in (1, 2, 3):
        events.append(f"read {number}")
        yield number
    if error:
        raise error


def sender(events):
    async def send(number):
        events.append(f"send {number}")
        await trio.sleep(1)
        events.append(f"done {number}")

    return send


async def test_one_batch_is_in_flight_while_one_is_prepared(autojump_clock):
    events = []
    await send_overlapped(batches(events), sender(events))
    assert ", ".join(events) == "read 1, send 1, read 2, done 1, send 2, read 3, done 2, send 3, done 3"


async def test_an_error_of_the_reader_waits_for_the_batch_in_flight(autojump_clock):
    events = []
    with pytest.raises(ValueError, match="damaged"):
        await send_overlapped(batches(events, ValueError("damaged")), sender(events))
    assert events[-1] == "done 3"


@pytest.mark.parametrize("turns", range(14))
async def test_no_batch_is_lost_whenever_the_reply_comes(turns):
    sent = []

    async def send(number):
        for _ in range(turns):
            await trio.lowlevel.checkpoint()
        sent.append(number)

    await send_overlapped(batches([]), send)
    assert sent == [1, 2, 3]

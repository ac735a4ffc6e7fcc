"""Limits for the bytes that a client or a member may send. They bound the memory that any sender can take.

The limits for clients are those of Redis, so a client that Redis accepts is accepted here.
"""

from collections.abc import Sequence
from typing import Final

KIB: Final = 1024
MIB: Final = 1024 * KIB

BULK_BYTES_MAX: Final = 512 * MIB
"""The size of one argument. Redis calls it `proto-max-bulk-len`."""

MULTIBULK_COUNT_MAX: Final = 2**31 - 1
"""The number of arguments of one command, its name included. Before Redis 7.0 it was a million."""

ARG_BYTES: Final = 16
"""Each argument counts this much more than its length in the size of a command. That is more than its header takes in
any format. It also limits a command to some millions of arguments."""

INLINE_BYTES_MAX: Final = 64 * KIB
"""The length of one line: an inline command, or the header with a count or a length. Without this limit, the parser
would wait for ever for the line end of a client that never sends one."""

UNAUTHENTICATED_COUNT_MAX: Final = 10
"""The number of arguments of one command before AUTH: enough for HELLO and AUTH, too few to fill the memory."""

UNAUTHENTICATED_BULK_BYTES_MAX: Final = 16 * KIB
"""The size of one argument before AUTH."""

FRAME_BYTES_MAX: Final = 72 * MIB
"""The payload of one frame between members: a value of 64 MiB, and everything that is sent with it."""


def command_bytes(argv: Sequence[bytes]) -> int:
    """Return the size of a command, as the limits count it."""
    return sum(map(len, argv)) + ARG_BYTES * len(argv)

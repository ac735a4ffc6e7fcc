"""Finds the end of a value in an RDB file without decoding it."""

from typing import Final

from raftkv.redis.rdb import Malformed

DATE_BYTES: Final = 8
DOUBLE_BYTES: Final = 8


def length_at(data: bytes, at: int) -> tuple[int, int]:
    """Return the length at `at`, and where it ends."""
    head = data[at]
    if head < 0x40:
        return head, at + 1
    if head < 0x80:
        return (head & 0x3F) << 8 | data[at + 1], at + 2
    size = {0x80: 4, 0x81: 8}.get(head)
    if size is None:
        raise Malformed(f"unknown form of a length: {head}")
    return int.from_bytes(data[at + 1 : at + 1 + size], "big"), at + 1 + size


class ValueWalk:
    """Finds the end of a value. Raises Malformed, or IndexError if the file ends before."""

    def __init__(self, data: bytes, at: int) -> None:
        self.data, self.at = data, at
        self.compressed: list[tuple[int, int]] = []
        self.saved_bytes = 0
        """How many bytes the compression has saved."""

        self.loss = ""
        """What raftkv cannot keep of the value, or empty."""

    def length(self) -> int:
        length, self.at = length_at(self.data, self.at)
        return length

    def skip_lengths(self, count: int) -> None:
        for _ in range(count):
            self.at = length_at(self.data, self.at)[1]

    def skip_strings(self, count: int) -> None:
        data, at = self.data, self.at
        for _ in range(count):
            head = data[at]
            if head < 0x40:
                at += 1 + head
            elif head < 0xC0:
                length, at = length_at(data, at)
                at += length
            elif head < 0xC3:
                at += 1 + (1 << (head & 3))
            elif head == 0xC3:
                start = at
                packed_length, at = length_at(data, at + 1)
                length, at = length_at(data, at)
                at += packed_length
                self.compressed.append((start, at))
                self.saved_bytes += length - packed_length
            else:
                raise Malformed(f"unknown form of a string: {head}")
        self.at = at

    def skip_module_fields(self) -> None:
        """Skip the fields that a module has written. Each has a number that tells its form, and 0 ends them."""
        while form := self.length():
            if form in (1, 2):
                self.skip_lengths(1)
            elif form == 3:
                self.at += 4
            elif form == 4:
                self.at += DOUBLE_BYTES
            elif form == 5:
                self.skip_strings(1)
            else:
                raise Malformed(f"a module has written a field of the unknown form {form}")


def skip_string(walk: ValueWalk) -> None:
    walk.skip_strings(1)


def skip_counted_strings(walk: ValueWalk) -> None:
    walk.skip_strings(walk.length())

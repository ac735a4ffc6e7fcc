"""The payload of FUNCTION DUMP: for each library the byte F5 and its text as a string, then the footer of DUMP."""

from collections.abc import Callable, Iterable, Iterator
from typing import Final

from raftkv.redis.engine.versions import NEWEST
from raftkv.redis.rdb import Malformed
from raftkv.redis.rdb.fields import FieldReader, FieldWriter
from raftkv.redis.rdb.payload import FOOTER_BYTES, check_footer, with_footer

_LIBRARY: Final = 0xF5


def libraries_payload(texts: Iterable[bytes]) -> bytes:
    writer = FieldWriter()
    for text in texts:
        writer.parts.append(bytes((_LIBRARY,)))
        writer.put_string(text)
    return with_footer(b"".join(writer.parts))


def libraries_in(
    payload: bytes, machine_version: int = NEWEST, on_unpacked: Callable[[int], None] | None = None
) -> Iterator[bytes]:
    """Yield the texts of the libraries in a payload, and unpack each when it is wanted. Raises WrongFooter or
    Malformed. `on_unpacked`: see `FieldReader`."""
    check_footer(payload, machine_version)
    reader = FieldReader(payload[:-FOOTER_BYTES], on_unpacked=on_unpacked)
    while not reader.is_at_end:
        if reader.byte() != _LIBRARY:
            raise Malformed("given type is not a function")
        yield reader.string()

"""The stored type: immutable MessagePack, which takes a quarter of the memory of Python objects."""

from typing import Any, Final, Self

from raftkv import Refused
from raftkv.extensions.json.limits import BYTES_PER_UNIT, CONTAINERS_PER_UNIT, Allowance
from raftkv.extensions.json.text import check_limits, pack, text_to_packed, to_text, unpack

_SMALL_CONTAINERS: Final = b"\x80\x81\x82\x90\x91\x92\x93"
"""The MessagePack headers that take far longer to decode than their size suggests."""


class Document:
    __slots__ = ("packed",)

    def __init__(self, packed: bytes) -> None:
        self.packed = packed

    @classmethod
    def from_text(cls, text: bytes, allowance: Allowance) -> Self:
        """Parse JSON text within the limits. Raises Refused."""
        packed = text_to_packed(text, allowance)
        allowance.check_size(len(packed))
        return cls(packed)

    @classmethod
    def from_value(cls, value: Any, allowance: Allowance) -> Self:
        """Pack a decoded value within the limits. Raises Refused."""
        check_limits(to_text(value), allowance)
        packed = pack(value)
        allowance.check_size(len(packed))
        return cls(packed)

    def value(self, allowance: Allowance | None = None) -> Any:
        """Return a decoded copy."""
        packed = self.packed
        if allowance is not None:
            containers = len(packed) - len(packed.translate(None, _SMALL_CONTAINERS))
            allowance.spend(containers // CONTAINERS_PER_UNIT, len(packed) // BYTES_PER_UNIT)
        return unpack(packed)

    def text(self) -> bytes:
        return to_text(unpack(self.packed))

    def to_chunks(self) -> list[bytes]:
        return [self.packed]

    @classmethod
    def from_chunks(cls, chunks: list[bytes], _version: int) -> Self:
        return cls(chunks[0])

    def to_rdb(self) -> tuple[list[bytes | int], int]:
        return [self.text()], 3

    @classmethod
    def from_rdb(cls, fields: list[bytes | int], version: int) -> Self:
        match version, fields:
            case (3, [bytes(text)]) | (2, [bytes(text), 0] | [bytes(text), int(), bytes(), bytes()]):
                return cls.from_text(text, Allowance())
        raise Refused(f"ERR unsupported form of a JSON document, with the encoding version {version}")

    @classmethod
    def from_rdb_file(cls, fields: list[bytes | int], version: int) -> Self:
        match version, fields:
            case 4, [bytes(data)]:
                from raftkv.extensions.json.cbor import cbor_to_text  # members do not need cbor2

                return cls.from_text(cbor_to_text(data), Allowance())
        return cls.from_rdb(fields, version)

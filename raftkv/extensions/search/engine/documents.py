"""Reads the values of hashes and JSON documents: for indexing, and for the hits of a search.

Each method reads its key before its first pause, so all values are of one version of the document.
"""

from collections.abc import Collection
from typing import Any, Final

from msgspec import Struct, msgpack
from xxhash import xxh3_64_intdigest

from raftkv import KeyReader, Refused, Steps
from raftkv.extensions.json import Document, Path, compile_path, to_text
from raftkv.extensions.search.engine.vectors import InvalidValue
from raftkv.extensions.search.language.pace import SlicePace
from raftkv.extensions.search.model import ARRAY_DIALECT, RESULT_TOO_LARGE, IndexDefinition

RESULT_BYTES_MAX: Final = 32 << 20
VALUES_MAX: Final = 500_000
"""How many values of one document an index takes."""

_HASH_FIELDS_MAX: Final = 10_000
"""The largest hash that a hit returns whole. It is copied, encoded and decoded in one step each."""

NO_FINGERPRINT: Final = 0
_FINGERPRINTED_BYTES_MAX: Final = 8 << 20
_BYTES_PER_US: Final = 100


class Extracted(Struct):
    values: list[list[Any]]
    """The values of each field of the schema. `[None]`: it has none, but is not missing."""
    fingerprint: int


def _extracted(values: list[list[Any]], size_bound: int) -> Extracted:
    if size_bound > _FINGERPRINTED_BYTES_MAX:
        return Extracted(values, NO_FINGERPRINT)
    return Extracted(values, xxh3_64_intdigest(msgpack.encode(values)))


def check_result_size(size: int) -> None:
    if size > RESULT_BYTES_MAX:
        raise Refused(f"{RESULT_TOO_LARGE} of {RESULT_BYTES_MAX >> 20} MiB for one hit: ask for fewer fields")


class Hashes:
    def __init__(self, keys: KeyReader, definition: IndexDefinition) -> None:
        self._keys = keys
        self._identifiers = [field.identifier for field in definition.fields]

    def extract(self, key: bytes, pace: SlicePace) -> Steps[Extracted | None]:
        found = self._keys.hash(key, self._identifiers)
        if found is None:
            return None
        values = [[found[name]] if name in found else [] for name in self._identifiers]
        size_bound = len(values) * sum(map(len, found.values()))
        if pace.spend(len(values)):
            yield
        return _extracted(values, size_bound)

    def load_all(self, key: bytes, pace: SlicePace) -> Steps[dict[bytes, bytes]]:
        """Read the key at once, even if the steps run later."""
        if self._keys.hash_length(key) > _HASH_FIELDS_MAX:
            raise Refused(f"A hit exceeds the limit of {_HASH_FIELDS_MAX} fields: name the fields with RETURN or LOAD")
        return _all_fields(self._keys.hash(key) or {}, pace)

    def load(
        self, key: bytes, identifiers: Collection[bytes], _dialect: int, pace: SlicePace
    ) -> Steps[dict[bytes, bytes]]:
        found = self._keys.hash(key, identifiers) or {}
        if pace.spend(len(identifiers)):
            yield
        return found


class JsonDocuments:
    def __init__(self, keys: KeyReader, definition: IndexDefinition) -> None:
        self._keys = keys
        self._is_revised = definition.is_revised
        self._fields = [(field, _path_cost_us(field.identifier)) for field in definition.fields]
        self._paths: dict[bytes, Path | None] = dict.fromkeys(field.identifier for field in definition.fields)

    def extract(self, key: bytes, pace: SlicePace) -> Steps[Extracted | None]:
        document = self._keys.get(key, Document)
        if document is None:
            return None
        root = document.value()
        values = []
        count = 0
        for field, cost_us in self._fields:
            if pace.spend(cost_us + len(document.packed) / _BYTES_PER_US):
                yield
            try:
                matches = self._path(field.identifier).values(root)
            except Refused:
                raise InvalidValue("a document within the limits of a JSON path") from None
            found: list[Any] = []
            for match in matches:
                if type(match) is list and field.vector is None:
                    found += [item for item in match if item is not None]
                    count += len(match)
                elif match is not None:
                    found.append(match)
                    count += 1
                if count > VALUES_MAX:
                    raise InvalidValue(f"at most {VALUES_MAX} indexed values")
            is_null = matches and not found and field.index_missing and self._is_revised
            values.append([None] if is_null else found)
        return _extracted(values, count * len(document.packed))

    def load_all(self, key: bytes, pace: SlicePace) -> Steps[dict[bytes, bytes]]:
        """Read the key at once, even if the steps run later."""
        return _whole_text(self._keys.get(key, Document), pace)

    def load(
        self, key: bytes, identifiers: Collection[bytes], dialect: int, pace: SlicePace
    ) -> Steps[dict[bytes, bytes]]:
        document = self._keys.get(key, Document)
        if document is None:
            return {}
        root = document.value()
        found = {}
        size = 0
        for identifier in identifiers:
            if pace.spend(_path_cost_us(identifier) + len(document.packed) / _BYTES_PER_US):
                yield
            if identifier not in self._paths and not identifier.startswith(b"$"):
                continue
            matches = self._path(identifier).values(root)
            texts = []
            for text in map(to_text, matches) if dialect >= ARRAY_DIALECT else map(_plain, matches[:1]):
                texts.append(text)
                size += len(text)
                check_result_size(size)
                if pace.spend(1 + len(text) / 200):
                    yield
            if dialect >= ARRAY_DIALECT and matches:
                found[identifier] = b"[%s]" % b",".join(texts)
            elif matches and matches[0] is not None:
                found[identifier] = texts[0]
        return found

    def _path(self, identifier: bytes) -> Path:
        """The schema's paths are compiled at their first use, because all at once could take seconds."""
        path = self._paths.get(identifier)
        if path is None:
            path = compile_path(identifier, self._is_revised)
            if identifier in self._paths:
                self._paths[identifier] = path
        return path


def _all_fields(fields: dict[bytes, bytes], pace: SlicePace) -> Steps[dict[bytes, bytes]]:
    if pace.spend(len(fields) / 5):
        yield
    return fields


def _whole_text(document: Document | None, pace: SlicePace) -> Steps[dict[bytes, bytes]]:
    if document is None:
        return {}
    root, cost_us = document.value(), len(document.packed) / _BYTES_PER_US
    if pace.spend(cost_us):
        yield
    text = to_text(root)
    if pace.spend(cost_us):
        yield
    return {b"$": text}


def _path_cost_us(identifier: bytes) -> float:
    """A path with a union, a filter or a descent can take its limit of steps even in a small document."""
    can_multiply = b".." in identifier or b"," in identifier or b"?" in identifier
    return 1000 if can_multiply else len(identifier)


def _plain(value: object) -> bytes:
    if type(value) is str:
        return value.encode()
    return b"%d" % value if type(value) is bool else to_text(value)

"""The FILTER of FT.CREATE: an expression, as in aggregations, that a key must pass to be indexed."""

from typing import Final

from raftkv import Refused, Steps
from raftkv.extensions.search.aggregation.expressions import compile_expression
from raftkv.extensions.search.aggregation.values import Row, Scalar, first_match, loaded_number
from raftkv.extensions.search.engine.documents import Hashes, JsonDocuments
from raftkv.extensions.search.engine.vectors import InvalidValue
from raftkv.extensions.search.language.pace import SlicePace
from raftkv.extensions.search.model import ARRAY_DIALECT, IndexDefinition

_BYTES_PER_US: Final = 500


class KeyFilter:
    def __init__(self, definition: IndexDefinition, documents: Hashes | JsonDocuments) -> None:
        self._expression = compile_expression(definition.filter)
        self._documents = documents
        self._is_json = definition.on == "JSON"
        self._numeric = {field.identifier for field in definition.fields if field.kind == "NUMERIC"}
        in_schema = {field.name: field.identifier for field in definition.fields}
        self._identifiers = {name: in_schema.get(name, name) for name in self._expression.properties}

    def passes(self, key: bytes, pace: SlicePace) -> Steps[bool]:
        """Whether a key's document satisfies the filter. Raises InvalidValue."""
        try:
            texts = yield from self._documents.load(key, self._identifiers.values(), ARRAY_DIALECT, pace)
            row: Row = {name: self._value(each, texts.get(each)) for name, each in self._identifiers.items()}
            row[b"__key"] = key
            result = self._expression.evaluate(row)
        except Refused as refused:
            raise InvalidValue(f"values that FILTER can evaluate: {refused.without_code().reply.text}") from None
        if pace.spend(self._expression.tokens * (1 + sum(map(len, texts.values())) / _BYTES_PER_US)):
            yield
        return bool(result)

    def _value(self, identifier: bytes, text: bytes | None) -> Scalar:
        if text is None:
            return None
        if self._is_json:
            return first_match(text)
        return loaded_number(text) if identifier in self._numeric else text

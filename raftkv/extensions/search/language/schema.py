"""An index definition, arranged for lookups."""

from raftkv.extensions.search.language.words import STOP_WORDS, lowered
from raftkv.extensions.search.model import Field, FieldKind, IndexDefinition


class Schema:
    def __init__(self, definition: IndexDefinition) -> None:
        self.definition = definition
        self.fields = {field.name: field for field in definition.fields}
        self.text_fields = frozenset(name for name in self.fields if self.searchable(name, "TEXT"))
        custom = definition.stop_words
        self.stop_words = STOP_WORDS if custom is None else frozenset(map(lowered, custom))

    def searchable(self, name: bytes, kind: FieldKind) -> Field | None:
        field = self.fields.get(name)
        return field if field is not None and field.kind == kind and not field.no_index else None

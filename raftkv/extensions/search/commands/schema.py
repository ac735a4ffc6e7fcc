"""Turns the arguments of FT.CREATE and FT.ALTER into an index definition."""

import math
from typing import Any, Final, get_args

from msgspec.structs import replace

import raftkv
from raftkv.extensions.json import compile_path
from raftkv.extensions.search.aggregation.expressions import compile_expression
from raftkv.extensions.search.commands.arguments import Arguments, error, shown, unsupported
from raftkv.extensions.search.model import (
    DIMENSIONS_MAX,
    FIELDS_MAX,
    LANGUAGES,
    ElementType,
    Field,
    FieldKind,
    IndexDefinition,
    Metric,
    VectorOptions,
)

PREFIXES_MAX: Final = 1024
STOP_WORDS_MAX: Final = 1024
_WEIGHT_MAX: Final = 1e6
_IDLE_S_MAX: Final = 2**63 - 1
_TUNING_MAX: Final = 2**31 - 1

FLAGS: Final = {
    "CASESENSITIVE": "case_sensitive",
    "SORTABLE": "sortable",
    "UNF": "unnormalized",
    "NOSTEM": "no_stem",
    "NOINDEX": "no_index",
    "WITHSUFFIXTRIE": "with_suffix_trie",
    "INDEXEMPTY": "index_empty",
    "INDEXMISSING": "index_missing",
}
"""Keyword -> attribute of `Field`, in the order of FT.INFO."""

_SCALAR_OPTIONS: Final = {"SORTABLE", "UNF", "NOINDEX", "INDEXEMPTY", "INDEXMISSING"}
_FIELD_OPTIONS: Final[dict[FieldKind, set[str]]] = {
    "TAG": {*_SCALAR_OPTIONS, "WITHSUFFIXTRIE", "SEPARATOR", "CASESENSITIVE"},
    "TEXT": {*_SCALAR_OPTIONS, "WITHSUFFIXTRIE", "WEIGHT", "NOSTEM", "PHONETIC"},
    "NUMERIC": _SCALAR_OPTIONS,
    "GEO": _SCALAR_OPTIONS,
    "VECTOR": {"INDEXMISSING"},
}
_OPTIONS_WITH_VALUE: Final = ("SEPARATOR", "WEIGHT", "PHONETIC")
_LEFT_OUT: Final = frozenset({"ASYNC", "INDEXALL", "LANGUAGE_FIELD", "PAYLOAD_FIELD", "SCORE_FIELD", "SKIPINITIALSCAN"})


def read_index_options(arguments: Arguments) -> IndexDefinition:
    """Read up to and including the keyword SCHEMA. The result has no fields yet."""
    options: dict[str, Any] = {}
    while (option := arguments.keyword("SCHEMA")) != "SCHEMA":
        match option:
            case "ON":
                options["on"] = arguments.choice(option, ("HASH", "JSON"))
            case "PREFIX":
                options["prefixes"] = arguments.counted(option, PREFIXES_MAX) or (b"",)
            case "FILTER":
                options["filter"] = arguments.word(option)
                compile_expression(options["filter"])
            case "TEMPORARY":
                options["idle_s"] = arguments.integer(option, 1, _IDLE_S_MAX)
            case "SCORE":
                options["score"] = arguments.number(option, 0, 1)
            case "STOPWORDS":
                options["stop_words"] = arguments.counted(option, STOP_WORDS_MAX)
            case "LANGUAGE":
                options["language"] = arguments.choice(option, LANGUAGES)
            case "MAXTEXTFIELDS":
                options["max_text_fields"] = True
            case "NOFIELDS" | "NOFREQS" | "NOHL" | "NOOFFSETS":
                pass  # they only save memory in Redis
            case _:
                raise unsupported(option) if option in _LEFT_OUT else arguments.unknown()
    return IndexDefinition((), **options)


def read_fields(arguments: Arguments, index: IndexDefinition) -> raftkv.Steps[list[Field]]:
    fields = [_read_field(arguments, index)]
    while arguments:
        yield
        fields.append(_read_field(arguments, index))
    return fields


def with_fields(definition: IndexDefinition, added: list[Field]) -> IndexDefinition:
    fields = (*definition.fields, *added)
    if len(fields) > FIELDS_MAX:
        raise error(f"An index can have at most {FIELDS_MAX} fields")
    names = set()
    for field in fields:
        if field.name in names:
            raise error(f"Duplicate field in schema - {shown(field.name)}")
        names.add(field.name)
    return replace(definition, fields=fields)


def _read_field(arguments: Arguments, index: IndexDefinition) -> Field:
    is_json = index.on == "JSON"
    identifier = arguments.word("SCHEMA")
    name = arguments.alias(identifier)
    kind = arguments.choice(f"the type of field `{shown(name)}`", _FIELD_OPTIONS)
    if is_json:
        compile_path(identifier, index.is_revised)
    options: dict[str, Any] = {}
    if kind == "VECTOR":
        options["vector"] = _read_vector(arguments)
    if kind == "TAG" and not is_json:
        options["separator"] = b","
    while arguments.peek() in _FIELD_OPTIONS[kind]:
        if arguments.peek() in _OPTIONS_WITH_VALUE and arguments.peek(1) in ("AS", *_FIELD_OPTIONS):
            break  # the name of the next field
        match option := arguments.keyword():
            case "SEPARATOR":
                options["separator"] = _read_separator(arguments)
            case "WEIGHT":
                options["weight"] = arguments.number(option, 0, _WEIGHT_MAX)
            case "PHONETIC":
                raise unsupported(option)
            case _:
                options[FLAGS[option]] = True
    if is_json and "sortable" in options:
        options["unnormalized"] = True
    return Field(identifier, name, kind, **options)


def _read_separator(arguments: Arguments) -> bytes:
    """FT.INFO reports an empty separator for JSON, which clients may send back."""
    separator = arguments.word("SEPARATOR")
    if len(separator) > 1 or not separator.isascii():
        raise error(f"SEPARATOR must be a single ASCII character, not `{shown(separator)}`")
    return separator


def _read_vector(arguments: Arguments) -> VectorOptions:
    algorithm = arguments.choice("VECTOR", ("FLAT", "HNSW"))
    attributes = Arguments(arguments.counted(algorithm))
    required: dict[str, Any] = {}
    tuning: dict[str, bytes] = {}
    while attributes:
        match option := attributes.keyword():
            case "TYPE":
                required["element_type"] = attributes.choice(option, get_args(ElementType))
            case "DIM":
                required["dimensions"] = attributes.integer(option, 1, DIMENSIONS_MAX)
            case "DISTANCE_METRIC":
                required["metric"] = attributes.choice(option, get_args(Metric))
            case "INITIAL_CAP" | "BLOCK_SIZE" | "M" | "EF_CONSTRUCTION" | "EF_RUNTIME":
                tuning[option] = b"%d" % attributes.integer(option, 0, _TUNING_MAX)
            case "EPSILON":
                tuning[option] = b"%r" % attributes.number(option, 0, math.inf)
            case _:
                raise attributes.unknown()
    if len(required) < 3:
        raise error("A vector field needs TYPE, DIM and DISTANCE_METRIC")
    return VectorOptions(algorithm=algorithm, tuning=tuple(tuning.items()), **required)

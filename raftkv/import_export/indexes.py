"""The search indexes that an import or a restore must not lose.

Those of a running Redis are recreated from FT.INFO, because their definitions have a private form in RDB files.
"""

from typing import Any, Final

import msgspec

from raftkv.errors import CommandError, InvalidRequest
from raftkv.import_export.carrier import Carrier
from raftkv.import_export.loading import INDEXES, Report
from raftkv.import_export.source import CONNECTION_ERRORS, SourceAddress, has_synonyms, index_infos
from raftkv.redis.engine.database import Database

SEARCH_EXTENSION: Final = "search"
SEARCH_INDEX: Final = "search index"
SYNONYMS: Final = "synonyms of a search index, which raftkv does not support"
NOT_REPORTED: Final = (
    "Redis does not report the aliases, PHONETIC, TEMPORARY and spelling dictionaries of search indexes, so none were"
    " copied. Add aliases with FT.ALIASADD. FT.CONFIG was not copied either: if the source has a DEFAULT_DIALECT, set"
    " redis.search_default_dialect"
)

_OPTIONS: Final = {
    b"key_type": b"ON",
    b"filter": b"FILTER",
    b"default_language": b"LANGUAGE",
    b"language_field": b"LANGUAGE_FIELD",
    b"default_score": b"SCORE",
    b"score_field": b"SCORE_FIELD",
    b"payload_field": b"PAYLOAD_FIELD",
}
"""Unsupported options are passed on, too, so that the index is refused instead of silently different."""

_DEFAULT_FIELDS: Final = (b"__language", b"__score", b"__payload")


class _Definition(msgspec.Struct):
    """The fields of a stored index definition that matter here. Backups contain them, so their names never change."""

    prefixes: tuple[bytes, ...] = (b"",)
    idle_s: int = 0


def covering_indexes(db: Database) -> set[bytes]:
    """Return the names of the indexes whose prefixes match a key of the database, except the TEMPORARY ones."""
    names = set()
    for entry, encoded in db.catalog.of(SEARCH_EXTENSION).items():
        kind, _, name = entry.partition(b":")
        if kind == b"index":
            definition = msgspec.msgpack.decode(encoded, type=_Definition)
            if not definition.idle_s and any(key.startswith(definition.prefixes) for key in db.values):
                names.add(name)
    return names


async def copy_indexes(source: SourceAddress, carrier: Carrier, report: Report) -> None:
    """If the source does not list its indexes, the report keeps saying that they were left out."""
    try:
        infos = await index_infos(source)
    except (*CONNECTION_ERRORS, InvalidRequest):
        return
    del report.skipped[INDEXES]
    for name, info in infos.items():
        if problem := await _create(carrier, name, info):
            report.skip(f"search index {problem}", name, names_all=True)
        else:
            report.loaded[SEARCH_INDEX] += 1
            await _report_synonyms(source, name, report)


async def _report_synonyms(source: SourceAddress, name: bytes, report: Report) -> None:
    try:
        if await has_synonyms(source, name):
            report.skip(SYNONYMS, name, names_all=True)
    except (*CONNECTION_ERRORS, InvalidRequest) as error:
        if "not supported" not in str(error) and "unknown command" not in str(error):
            report.skip("synonyms that a search index may have: FT.SYNDUMP has failed", name, names_all=True)


async def _create(carrier: Carrier, name: bytes, info: list[Any]) -> str:
    """Return what went wrong, if anything. The import began with FLUSHALL, so an existing index is its own."""
    try:
        command = create_command(name, info)
    except LookupError, TypeError, ValueError:
        return "whose definition is incomplete in FT.INFO"
    try:
        await carrier.ask(command)
    except CommandError as error:
        return "" if "Index already exists" in str(error) else f"that the cluster has refused: {error}"
    return ""


def create_command(name: bytes, reply: list[Any]) -> list[Any]:
    """Return the FT.CREATE command that recreates an index. `reply`: that of FT.INFO, in RESP2."""
    info = _as_dict(reply)
    definition = _as_dict(info[b"index_definition"])
    command = [b"FT.CREATE", name, *info[b"index_options"]]
    for field, option in _OPTIONS.items():
        if field in definition and definition[field] not in _DEFAULT_FIELDS:
            command += [option, definition[field]]
    if prefixes := definition.get(b"prefixes"):
        command += [b"PREFIX", len(prefixes), *prefixes]
    if (stop_words := info.get(b"stopwords_list")) is not None:
        command += [b"STOPWORDS", len(stop_words), *stop_words]
    return [*command, b"SCHEMA", *(word for each in info[b"attributes"] for word in _schema_field(each))]


def _schema_field(attribute: list[Any]) -> list[Any]:
    _, identifier, _, alias, _, kind, *options = attribute
    if options[:2] == [b"SEPARATOR", b""]:  # the default for JSON
        del options[:2]
    return [identifier, b"AS", alias, kind, *(_vector_options(options) if kind == b"VECTOR" else options)]


def _vector_options(options: list[Any]) -> list[Any]:
    flags = [each for each in options if each == b"INDEXMISSING"]
    named = _as_dict([each for each in options if each not in flags])
    algorithm = named.pop(b"algorithm")
    named[b"type"] = named.pop(b"data_type")
    words = [word for name, value in named.items() for word in (name.upper(), value)]
    return [algorithm, len(words), *words, *flags]


def _as_dict(flat: list[Any]) -> dict[bytes, Any]:
    return dict(zip(flat[::2], flat[1::2], strict=True))

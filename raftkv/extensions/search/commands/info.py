"""The reply of FT.INFO. In RESP2, redisvl reads the definition and the attributes by position."""

from __future__ import annotations

from itertools import chain
from typing import Final

from raftkv.extensions.search.commands.catalog import NamedIndex
from raftkv.extensions.search.commands.replies import number_text
from raftkv.extensions.search.commands.schema import FLAGS
from raftkv.extensions.search.model import Field, IndexDefinition, Statistics, VectorOptions

_MIB: Final = 1 << 20


def info_reply(index: NamedIndex, shards: list[Statistics], resp3: bool) -> dict[bytes, object]:
    definition = index.definition
    failures = sum(shard.failures for shard in shards)
    failing = max(shards, key=lambda shard: shard.failures)
    reply: dict[bytes, object] = {
        b"index_name": index.name,
        b"index_options": [b"MAXTEXTFIELDS"] if definition.max_text_fields else [],
        b"index_definition": _definition(definition, resp3),
        b"attributes": [_attribute(field, resp3) for field in definition.fields],
        b"num_docs": sum(shard.documents for shard in shards),
        b"max_doc_id": sum(shard.rows for shard in shards),
        b"num_terms": sum(shard.terms for shard in shards),
        b"num_records": sum(shard.records for shard in shards),
        b"inverted_sz_mb": sum(shard.inverted_bytes for shard in shards) / _MIB,
        b"vector_index_sz_mb": sum(shard.vector_bytes for shard in shards) / _MIB,
        b"total_index_memory_sz_mb": sum(shard.total_bytes for shard in shards) / _MIB,
        b"hash_indexing_failures": failures,
        b"indexing": int(any(shard.is_indexing for shard in shards)),
        b"percent_indexed": min(shard.fraction_indexed for shard in shards),
        b"Index Errors": {
            b"indexing failures": failures,
            b"last indexing error": failing.last_failure or b"N/A",
            b"last indexing error key": failing.last_failed_key or b"N/A",
        },
    }
    if definition.stop_words is not None:
        reply[b"stopwords_list"] = list(definition.stop_words)
    return reply


def _definition(definition: IndexDefinition, resp3: bool) -> dict[bytes, object]:
    facts: dict[bytes, object] = {
        b"key_type": definition.on.encode(),
        b"prefixes": list(definition.prefixes),
        b"default_score": definition.score if resp3 else number_text(definition.score),
    }
    if definition.language != "english":
        facts[b"default_language"] = definition.language.encode()
    return facts


def _attribute(field: Field, resp3: bool) -> object:
    facts: dict[bytes, object] = {
        b"identifier": field.identifier,
        b"attribute": field.name,
        b"type": field.kind.encode(),
    }
    if field.kind == "TEXT":
        facts[b"WEIGHT"] = field.weight if resp3 else number_text(field.weight)
    elif field.kind == "TAG":
        facts[b"SEPARATOR"] = field.separator
    elif field.vector is not None:
        facts |= _vector(field.vector)
    flags = [flag.encode() for flag, attribute in FLAGS.items() if getattr(field, attribute)]
    return {**facts, b"flags": flags} if resp3 else [*chain.from_iterable(facts.items()), *flags]


def _vector(vector: VectorOptions) -> dict[bytes, object]:
    facts: dict[bytes, object] = {
        b"algorithm": vector.algorithm.encode(),
        b"data_type": vector.element_type.encode(),
        b"dim": vector.dimensions,
        b"distance_metric": vector.metric.encode(),
    }
    if vector.algorithm == "HNSW":
        tuning = dict(vector.tuning)
        facts[b"M"] = int(tuning.get("M", 16))
        facts[b"ef_construction"] = int(tuning.get("EF_CONSTRUCTION", 200))
    return facts

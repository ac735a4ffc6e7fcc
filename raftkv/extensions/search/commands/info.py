"""The reply of FT.INFO. Clients read it by position, so it has all fields of Redis. Those without a meaning are 0."""

from itertools import chain
from typing import Final

from msgspec.structs import replace

from raftkv.extensions.search.aggregation.cursors import CURSORS_MAX
from raftkv.extensions.search.commands.catalog import NamedIndex
from raftkv.extensions.search.commands.replies import number_text
from raftkv.extensions.search.commands.schema import FLAGS
from raftkv.extensions.search.model import Field, IndexDefinition, Statistics, VectorOptions

_MIB: Final = 1 << 20


def info_reply(index: NamedIndex, shards: list[Statistics], resp3: bool) -> dict[bytes, object]:
    definition = index.definition
    failures = sum(shard.failures for shard in shards)
    failing = max(shards, key=lambda shard: shard.failures)
    stop_words = {} if definition.stop_words is None else {b"stopwords_list": list(definition.stop_words)}
    return {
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
        b"total_inverted_index_blocks": 0,
        **_zeros(b"offset_vectors_sz_mb doc_table_size_mb sortable_values_size_mb key_table_size_mb"),
        **_zeros(b"tag_overhead_sz_mb text_overhead_sz_mb"),
        b"total_index_memory_sz_mb": sum(shard.total_bytes for shard in shards) / _MIB,
        **_zeros(b"geoshapes_sz_mb records_per_doc_avg bytes_per_record_avg"),
        **_zeros(b"offsets_per_term_avg offset_bits_per_record_avg"),
        b"hash_indexing_failures": failures,
        b"total_indexing_time": 0.0,
        b"indexing": int(any(shard.is_indexing for shard in shards)),
        b"percent_indexed": min(shard.fraction_indexed for shard in shards),
        b"number_of_uses": 0,
        b"cleaning": 0,
        b"gc_stats": {
            **_zeros(b"bytes_collected total_ms_run total_cycles average_cycle_time_ms last_run_time_ms"),
            **_zeros(b"gc_numeric_trees_missed gc_blocks_denied"),
        },
        b"cursor_stats": {b"global_idle": 0, b"global_total": 0, b"index_capacity": CURSORS_MAX, b"index_total": 0},
        **stop_words,
        b"dialect_stats": {b"dialect_%d" % dialect: 0 for dialect in range(1, 5)},
        b"Index Errors": {
            **_errors(failures, failing),
            b"background indexing status": b"OOM failure" if any(shard.is_out_of_memory for shard in shards) else b"OK",
        },
        b"field statistics": [
            {b"identifier": field.identifier, b"attribute": field.name, b"Index Errors": _errors(0, Statistics())}
            for field in definition.fields
        ],
    }


def _zeros(names: bytes) -> dict[bytes, float]:
    return dict.fromkeys(names.split(), 0.0)


def _errors(failures: int, shard: Statistics) -> dict[bytes, object]:
    return {
        b"indexing failures": failures,
        b"last indexing error": shard.last_failure or b"N/A",
        b"last indexing error key": shard.last_failed_key or b"N/A",
    }


def _definition(definition: IndexDefinition, resp3: bool) -> dict[bytes, object]:
    facts: dict[bytes, object] = {
        b"key_type": definition.on.encode(),
        b"prefixes": list(definition.prefixes),
        **({b"filter": definition.filter} if definition.filter else {}),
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
    if field.kind == "NUMERIC" and field.sortable:
        field = replace(field, unnormalized=True)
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

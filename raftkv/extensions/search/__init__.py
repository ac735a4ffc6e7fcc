"""The FT.* commands: secondary indexes, full-text search and vector search on hashes and JSON documents."""

from raftkv.extensions.search.extension import search

__all__ = ["search"]

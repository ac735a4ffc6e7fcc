"""Which scripts a move has copied to its target. They go along, because the source may be removed afterwards."""

from collections.abc import Iterator

from raftkv.redis.engine.script_store import ScriptStore
from raftkv.redis.types.codec import ChunkSize
from raftkv.sharding.scripts.entries import KeepScripts


class SentScripts:
    def __init__(self) -> None:
        self._sent: set[tuple[int, bytes, bool]] = set()
        """(generation, SHA-1, whether it is from SCRIPT LOAD)"""

    def parts(self, store: ScriptStore, size: ChunkSize) -> Iterator[KeepScripts]:
        """Yield the scripts that the target lacks. A part counts as sent when the next one is requested. The most
        recently used scripts go first, because the target evicts none of its own."""
        generation = store.generation
        cached = store.evaled | store.loaded
        texts = {(generation, sha, sha in store.loaded): text for sha, text in cached.items()}
        self._sent.intersection_update(texts)
        missing = [name for name in texts if name not in self._sent]
        while missing:
            part, size_bytes = KeepScripts(generation, may_evict=False), 0
            names: list[tuple[int, bytes, bool]] = []
            while missing and size_bytes < size.size_bytes and len(names) < size.pieces:
                _, _, is_loaded = name = missing.pop()
                (part.loaded if is_loaded else part.evaled).append(texts[name])
                names.append(name)
                size_bytes += len(texts[name])
            yield part
            self._sent.update(names)

"""Drives one index without a server, as the contract of `raftkv.View` allows."""

from types import SimpleNamespace

from msgspec import msgpack, structs

from raftkv.extensions.json import Document
from raftkv.extensions.search.engine.view import IndexView
from raftkv.extensions.search.model import Result, SearchRequest, Statistics
from raftkv.machine.query_memory import QueryMemory


class Keys(dict):
    progress = 1.0
    is_out_of_memory = False
    query_memory = QueryMemory().reservation

    def hash(self, key, fields=None):
        found = super().get(key)
        if not isinstance(found, dict):
            return None
        return dict(found) if fields is None else {name: found[name] for name in fields if name in found}

    def hash_length(self, key):
        return len(self.hash(key) or ())

    def get(self, key, cls):
        found = super().get(key)
        return found if isinstance(found, cls) else None


class Driver:
    def __init__(self, definition):
        self.keys = Keys()
        self.is_json = definition.on == "JSON"
        self.view = IndexView(self.keys, definition)

    def finish(self, steps, between=lambda: None):
        while True:
            try:
                next(steps)
            except StopIteration as end:
                return end.value
            between()

    def store(self, key, value):
        """Change a key without telling the index. None deletes it."""
        if value is None:
            self.keys.pop(key, None)
        elif self.is_json:
            self.keys[key] = Document(msgpack.encode(value))
        else:
            self.keys[key] = {name.encode(): item for name, item in value.items()}

    def write(self, key, value):
        self.store(key, value)
        self.finish(self._update(key))

    def _update(self, key):
        if rest := self.view.update(key):
            yield
            yield from rest

    def compact(self):
        self.finish(iter(self.view.maintain, False))

    def start(self, query, **options):
        text = query if isinstance(query, bytes) else query.encode()
        return self.view.query(msgpack.encode(SearchRequest(text, **options)))

    def search(self, query, between=lambda: None, **options):
        result = msgpack.decode(self.finish(self.start(query, **options), between), type=Result)
        return SimpleNamespace(**structs.asdict(result), hits=list(result.hits()))

    def found(self, query, **options):
        return " ".join(sorted(hit.key.decode() for hit in self.search(query, **options).hits))

    def statistics(self):
        return msgpack.decode(self.finish(self.view.query(b"")), type=Statistics)

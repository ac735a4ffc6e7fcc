"""Changes to a decoded copy of a document. Nothing is stored until they have all succeeded."""

from collections.abc import Sequence
from typing import Any, Final

from raftkv import Refused
from raftkv.extensions.json.document import Document
from raftkv.extensions.json.limits import Allowance
from raftkv.extensions.json.paths import CONTAINERS, NUMBERS, Path, PathMatch, values_at
from raftkv.extensions.json.text import count_values, parse, to_text

_DELETED: Final = sentinel("_DELETED")
_ARGUMENT_COST: Final = 4


class Draft:
    """One edit, at the matches of one path. Its methods raise Refused."""

    def __init__(self, document: Document, path: Path, allowance: Allowance) -> None:
        self.path = path
        self.allowance = allowance
        self._root = document.value(allowance)
        self.matches = list({match.place: match for match in path.matches(self._root, allowance)}.values())
        """Each place once, even if the path names it twice."""

        allowance.spend(_ARGUMENT_COST + len(self.matches))

    def document(self) -> Document:
        return Document.from_value(self._root, self.allowance)

    def matches_of(self, *types: type) -> list[PathMatch]:
        return [match for match in self.matches if type(match.value) in types]

    def new_values(self, texts: Sequence[bytes], copies: int) -> list[Any]:
        """Parse values that will be added this many times. Refuse them early if they alone exceed a limit."""
        self.allowance.spend(_ARGUMENT_COST * len(texts))
        self.allowance.check_size(sum(map(len, texts)))
        values = sum(map(count_values, texts))
        self.allowance.check_size(0, max(copies, 1) * values)
        parsed = [parse(text, self.allowance) for text in texts]
        if copies > 1:
            self.allowance.check_size(copies * sum(len(to_text(each)) for each in parsed))
        return parsed

    def replace(self, match: PathMatch, value: Any) -> None:
        if match.parent is None:
            self._root = value
        else:
            match.parent.value[match.key] = value

    def set(self, text: bytes) -> bool:
        """Replace the matches, or add a member. Return False if its parent is missing."""
        [value] = self.new_values([text], len(self.matches))
        for match in self.matches:
            self.replace(match, value)
        return bool(self.matches) or self._add(value)

    def merge(self, text: bytes) -> bool:
        """Like `set`, with a merge patch of RFC 7396."""
        [patch] = self.new_values([text], len(self.matches))
        deletes = patch is None and not self.allowance.is_revised
        for match in reversed(self.matches):  # inner values first
            if deletes and match.parent is not None and type(match.key) is str:
                del match.parent.value[match.key]
            else:
                self.replace(match, self._merged(match.value, patch))
        return bool(self.matches) or deletes or self._add(patch)

    def _merged(self, target: Any, patch: Any) -> Any:
        if type(patch) is not dict:
            return patch
        self.allowance.spend(len(patch))
        merged = target if type(target) is dict else {}
        for name, item in patch.items():
            if item is None:
                merged.pop(name, None)
            else:
                merged[name] = self._merged(merged.get(name), item)
        return merged

    def _add(self, value: Any) -> bool:
        if self.path.keys is None:
            raise Refused("ERR wrong static path: only a path of single names and indexes can add a value")
        *parent_keys, name = self.path.keys
        if type(name) is int:
            raise Refused("ERR array index out of range")
        match values_at(self._root, parent_keys, self.path.is_revised):
            case [dict(parent)]:
                parent[name] = value
                return True
        return False

    def delete(self) -> int:
        """Return the number of deleted values. The path must not be the root."""
        matches, arrays = _outermost(self.matches), {}
        for match in matches:
            assert match.parent is not None
            container = match.parent.value
            if type(container) is dict:
                del container[match.key]
            else:
                container[match.key] = _DELETED  # so that the other indexes stay valid
                arrays[id(container)] = container
        for array in arrays.values():
            array[:] = [item for item in array if item is not _DELETED]
        return len(matches)

    def clear(self) -> int:
        """Empty containers and set numbers to 0. Return how many have changed."""
        matches = _outermost([match for match in self.matches_of(*CONTAINERS, *NUMBERS) if match.value])
        for match in matches:
            self.replace(match, 0 if type(match.value) in NUMBERS else type(match.value)())
        return len(matches)


def _outermost(matches: list[PathMatch]) -> list[PathMatch]:
    """Return the matches that are not inside another one."""
    covered = {id(match.value): True for match in matches if type(match.value) in CONTAINERS}

    def is_covered(container: PathMatch | None) -> bool:
        if container is None:
            return False
        if id(container.value) not in covered:
            covered[id(container.value)] = is_covered(container.parent)
        return covered[id(container.value)]

    return [match for match in matches if not is_covered(match.parent)]

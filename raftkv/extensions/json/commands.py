"""The JSON.* commands.

With JSONPath, most reply with an array that has a result for each match, or null for a match of another type. With a
legacy path, a read replies with the result for the first match, and a write with that for the last one it has changed.
"""

import operator
from collections.abc import Callable
from contextlib import suppress
from math import isfinite
from typing import Any, Final

import msgspec

from raftkv import OK, ByProtocol, ClientHandle, DatabaseHandle, Extension, Refused, Steps
from raftkv.extensions.json import limits
from raftkv.extensions.json.document import Document
from raftkv.extensions.json.editing import Draft
from raftkv.extensions.json.limits import BYTES_PER_UNIT, Allowance
from raftkv.extensions.json.path_syntax import compile_path
from raftkv.extensions.json.paths import CONTAINERS, NUMBERS, Path, PathMatch, Traversal
from raftkv.extensions.json.text import INTEGERS, Formatter, check_library, parse, to_text

check_library()

json: Final = Extension("json", module=("ReJSON", 20819), cost_bound=limits.cost_bound)
json.type(redis_name="ReJSON-RL")(Document)
json.setting(limits.BYTES_SETTING, default=limits.BYTES_DEFAULT, maximum=limits.BYTES_MAX)
json.setting(limits.VALUES_SETTING, default=limits.VALUES_DEFAULT, maximum=limits.VALUES_MAX)

_NO_KEY: Final = "ERR could not perform this operation on a key that doesn't exist"
_NOT_AT_ROOT: Final = "ERR new objects must be created at the root"
_SYNTAX: Final = "ERR syntax error"
_ROOT_FORMATS: Final = {(): b"%b", (b".",): b"%b", (b"$",): b"[%b]"}
"""The most frequent arguments of JSON.GET -> its reply."""

_KEY_COST: Final = 5
_ELEMENTS_PER_UNIT: Final = 16
_TYPE_NAMES: Final[dict[type, str]] = {
    dict: "object",
    list: "array",
    str: "string",
    int: "integer",
    float: "number",
    bool: "boolean",
    type(None): "null",
}


def _allowance(db: DatabaseHandle) -> Allowance:
    version = db.machine_version
    locates_errors = version >= limits.ERROR_POSITIONS_SINCE
    is_revised = version >= limits.REVISED_SINCE
    return Allowance(
        db.setting(limits.BYTES_SETTING), db.setting(limits.VALUES_SETTING), db.charge, locates_errors, is_revised
    )


def _widest_allowance(db: DatabaseHandle) -> Allowance:
    """It ignores the settings."""
    return Allowance(charge=db.charge, is_revised=db.machine_version >= limits.REVISED_SINCE)


def _path(text: bytes, allowance: Allowance) -> Path:
    """The cost is the same whether or not this member has cached the path."""
    allowance.spend(2 * min(len(text), limits.PATH_BYTES_MAX))
    return compile_path(text, allowance.is_revised)


def _no_match(path: Path, alternative: str = "") -> Refused:
    return Refused(f"ERR Path '{path.text}' does not exist{alternative}")


# Whole values

_UNREAD: Final = {b"none": None, b"ReJSON-RL": Document(b"")}
"""The reply of TYPE -> a placeholder for the document."""


def _old_document(db: DatabaseHandle, key: bytes, path: bytes) -> Document | None:
    """Return the document in which `path` is replaced or deleted. For the root, only its existence matters."""
    needs_content = path not in (b".", b"$") or db.machine_version < limits.ROOT_IS_NOT_READ_SINCE
    if not needs_content and (kind := db.call("TYPE", key)) in _UNREAD:
        return _UNREAD[kind]
    return db.get(key, Document)


@json.write(name="json.set")
def set_value(db: DatabaseHandle, key: bytes, path: bytes, value: bytes, *condition: bytes) -> object:
    """Sets the JSON values at a path. The condition is NX or XX."""
    must_exist = _must_exist(condition) if condition else None
    document = _with_value(_old_document(db, key, path), path, value, _allowance(db), must_exist)
    if document is None:
        return None
    db.put(key, document)
    return OK


def _must_exist(words: tuple[bytes, ...]) -> bool:
    options = [word.upper() for word in words[:3]]
    if b"FPHA" in options:
        raise Refused("ERR the option FPHA is not supported")
    if options not in ([b"NX"], [b"XX"]):
        raise Refused(_SYNTAX)
    return options == [b"XX"]


def _with_value(
    old: Document | None, path_text: bytes, text: bytes, allowance: Allowance, must_exist: bool | None = None
) -> Document | None:
    """Return the new document, or None if the condition fails or the parent is missing."""
    path = _path(path_text, allowance)
    if path.is_root or old is None:
        new = Document.from_text(text, allowance)
        if must_exist not in (None, old is not None):
            return None
        if not path.is_root:
            raise Refused(_NOT_AT_ROOT)
        return new
    draft = Draft(old, path, allowance)
    if must_exist not in (None, bool(draft.matches)):
        parse(text, allowance)  # invalid JSON is an error in any case
        return None
    return draft.document() if draft.set(text) else None


@json.write(keys=slice(0, None, 3))
def mset(db: DatabaseHandle, key: bytes, path: bytes, value: bytes, *more: bytes) -> None:
    """Sets JSON values in several keys, all or none. Each key is followed by a path and a value."""
    if len(more) % 3:
        raise Refused("ERR wrong number of arguments for 'json.mset' command")
    allowance, words = _allowance(db), (key, path, value, *more)
    allowance.spend(_KEY_COST * len(words))
    changed: dict[bytes, Document] = {}
    for start in range(0, len(words), 3):
        key, path, value = words[start : start + 3]
        document = _with_value(changed.get(key) or _old_document(db, key, path), path, value, allowance)
        if document is None:
            compiled = compile_path(path, allowance.is_revised)
            raise _no_match(compiled, ", and has no parent object. No key was changed")
        changed[key] = document
    for name, document in changed.items():
        db.put(name, document)


@json.write
def merge(db: DatabaseHandle, key: bytes, path: bytes, value: bytes) -> object:
    """Applies a merge patch to the JSON values at a path."""
    draft = _draft_if_exists(db, key, path)
    if draft is None:
        return set_value(db, key, path, value)
    if not draft.merge(value):
        return None
    db.put(key, draft.document())
    return OK


@json.write(name="json.del", memory="frees")
@json.write(name="json.forget", memory="frees")
def delete(db: DatabaseHandle, key: bytes, path: bytes = b".") -> int:
    """Deletes the JSON values at a path. Deleting the root deletes the key."""
    if path in (b".", b"$"):
        return 0 if _old_document(db, key, path) is None else int(db.call("DEL", key))
    draft = _draft_if_exists(db, key, path, shrinks=True)
    if draft is None or not (count := draft.delete()):
        return 0
    db.put(key, draft.document())
    return count


@json.write(memory="frees")
def clear(db: DatabaseHandle, key: bytes, path: bytes = b".") -> int:
    """Empties the arrays and objects at a path, and sets numbers to 0."""
    draft = _draft(db, key, path, shrinks=True)
    if count := draft.clear():
        db.put(key, draft.document())
    return count


@json.read
def get(db: DatabaseHandle, key: bytes, *paths: bytes) -> bytes | None:
    """Returns the JSON text at one or more paths. The options INDENT, NEWLINE and SPACE format it."""
    allowance = _widest_allowance(db)
    document = db.get(key, Document)
    if document is not None and paths in _ROOT_FORMATS:
        return _ROOT_FORMATS[paths] % _reply_text(document.value(allowance), True, allowance)
    by_text, layout = _paths_and_layout(paths, allowance)
    if document is None:
        return None
    root = document.value(allowance)
    if len(by_text) == 1 and not layout:
        [path] = by_text.values()
        return _reply_text(_selected(root, path, path.is_legacy, allowance), path.is_legacy, allowance)
    is_legacy = all(path.is_legacy for path in by_text.values())
    found = {text.decode(): _selected(root, path, is_legacy, allowance) for text, path in by_text.items()}
    for each in found.values():
        _reply_text(each, is_legacy, allowance)  # checks the size
    reply = found if len(found) > 1 else found.popitem()[1]
    return Formatter(allowance, **layout).text(reply) if layout else to_text(reply)


def _paths_and_layout(arguments: tuple[bytes, ...], allowance: Allowance) -> tuple[dict[bytes, Path], dict[str, bytes]]:
    paths, layout, words = {}, {}, iter(arguments)
    for word in words:
        option = word.lower()
        if option in (b"indent", b"newline", b"space"):
            if (text := next(words, None)) is None:
                raise Refused(_SYNTAX)
            layout[option.decode()] = text
        elif option != b"noescape":
            paths[word] = _path(word, allowance)
    return paths or {b".": compile_path(b".")}, layout


def _selected(root: Any, path: Path, is_legacy: bool, allowance: Allowance) -> Any:
    values = path.values(root, allowance)
    if is_legacy and not values:
        raise Refused("ERR Path does not exist") if allowance.is_revised else _no_match(path)
    return values[0] if is_legacy else values


def _reply_text(selected: Any, is_legacy: bool, allowance: Allowance) -> bytes:
    """Matches can contain each other, so that their text is far larger than the document. They count one by one."""
    if not is_legacy and len(selected) > 1:
        return b"[%b]" % b",".join([_reply_text(each, True, allowance) for each in selected])
    text = to_text(selected)
    allowance.add_to_reply(len(text))
    allowance.spend(1 + len(text) // BYTES_PER_UNIT)
    return text


@json.read(keys=slice(0, -1), split=True)
def mget(db: DatabaseHandle, key: bytes, *keys_and_path: bytes) -> list[bytes | None]:
    """Returns the JSON text at one path in several keys."""
    allowance = _widest_allowance(db)
    allowance.spend(_KEY_COST * len(keys_and_path))
    path = _path(keys_and_path[-1], allowance)
    return [_text_in(db, each, path, allowance) for each in (key, *keys_and_path[:-1])]


def _text_in(db: DatabaseHandle, key: bytes, path: Path, allowance: Allowance) -> bytes | None:
    document = None
    with suppress(Refused):  # the key has another type
        document = db.get(key, Document)
    if document is None:
        return None
    values = path.values(document.value(allowance), allowance)
    if path.is_legacy and not values:
        return None
    return _reply_text(values[0] if path.is_legacy else values, path.is_legacy, allowance)


# Reads of each match


class _Selection:
    """The matches of a read. `values` is None if the key does not exist."""

    def __init__(self, db: DatabaseHandle, key: bytes, path: bytes) -> None:
        self.allowance = allowance = _allowance(db)
        self.path = _path(path, allowance)
        document = db.get(key, Document)
        self.values = None if document is None else self.path.values(document.value(allowance), allowance)

    def reply(self, kind: type, read: Callable[[Any], object]) -> object:
        values = self.values
        if not self.path.is_legacy:
            if values is None:
                raise Refused(_NO_KEY)
            return [read(value) if type(value) is kind else None for value in values]
        if values is None or (kind is dict and not values):
            return None
        if not values:
            raise _no_match(self.path)
        if type(values[0]) is not kind:
            expected, found = _TYPE_NAMES[kind], _TYPE_NAMES[type(values[0])]
            raise Refused(f"WRONGTYPE wrong type of path value - expected {expected} but found {found}")
        return read(values[0])


@json.read(name="json.type")
def type_of(db: DatabaseHandle, key: bytes, path: bytes = b".") -> object:
    """Returns the types of the JSON values at a path."""
    selection = _Selection(db, key, path)
    if selection.values is None:
        return ByProtocol(None, [None])
    names = [_TYPE_NAMES[type(value)] for value in selection.values]
    reply = next(iter(names), None) if selection.path.is_legacy else names
    return ByProtocol(reply, [reply])


@json.read
def strlen(db: DatabaseHandle, key: bytes, path: bytes = b".") -> object:
    """Returns the lengths in bytes of the strings at a path."""
    selection = _Selection(db, key, path)

    def length(string: str) -> int:
        selection.allowance.spend(len(string) // BYTES_PER_UNIT)
        return len(string.encode())

    return selection.reply(str, length)


@json.read
def objlen(db: DatabaseHandle, key: bytes, path: bytes = b".") -> object:
    """Returns the numbers of members of the objects at a path."""
    return _Selection(db, key, path).reply(dict, len)


@json.read
def objkeys(db: DatabaseHandle, key: bytes, path: bytes = b".") -> object:
    """Returns the member names of the objects at a path."""
    selection = _Selection(db, key, path)

    def names(members: dict[str, Any]) -> list[bytes]:
        encoded = [name.encode() for name in members]
        size_bytes = sum(map(len, encoded))
        selection.allowance.add_to_reply(size_bytes)
        selection.allowance.spend(len(encoded) + size_bytes // BYTES_PER_UNIT)
        return encoded

    return selection.reply(dict, names)


@json.read
def arrlen(db: DatabaseHandle, key: bytes, path: bytes = b".") -> object:
    """Returns the lengths of the arrays at a path."""
    return _Selection(db, key, path).reply(list, len)


@json.read
def arrindex(db: DatabaseHandle, key: bytes, path: bytes, value: bytes, start: int = 0, stop: int = 0) -> object:
    """Returns the first index of a JSON value in the arrays at a path, or -1."""
    selection = _Selection(db, key, path)
    wanted, traversal = parse(value, selection.allowance), Traversal(None)
    are_equal = traversal.are_equal if type(wanted) in CONTAINERS else operator.eq
    if selection.values is None:
        raise Refused(_NO_KEY)
    indexes: dict[int, int] = {}  # a path can name the same array many times

    def index_in(array: list[Any]) -> int:
        if id(array) not in indexes:
            selection.allowance.spend(1 + len(array) // _ELEMENTS_PER_UNIT)
            candidates = (at for at in range(len(array))[start : stop or None] if type(array[at]) is type(wanted))
            indexes[id(array)] = next((at for at in candidates if are_equal(array[at], wanted)), -1)
        return indexes[id(array)]

    try:
        return selection.reply(list, index_in)
    finally:
        db.charge(traversal.steps)


# Writes to each match


def _draft_if_exists(db: DatabaseHandle, key: bytes, path: bytes, *, shrinks: bool = False) -> Draft | None:
    """Begin an edit at `path` in the document at `key`. Return None if the key is missing.

    `shrinks`: the edit is allowed even if the document exceeds the settings, which may have been lowered.
    """
    allowance = _widest_allowance(db) if shrinks else _allowance(db)
    compiled, document = _path(path, allowance), db.get(key, Document)
    return None if document is None else Draft(document, compiled, allowance)


def _draft(db: DatabaseHandle, key: bytes, path: bytes, *, shrinks: bool = False) -> Draft:
    draft = _draft_if_exists(db, key, path, shrinks=shrinks)
    if draft is None:
        raise Refused(_NO_KEY)
    return draft


def _edit_each(
    db: DatabaseHandle, key: bytes, draft: Draft, types: tuple[type, ...], edit: Callable[[PathMatch], object]
) -> list[Any]:
    """Edit the matches of these types, and store the document. Return a result or None for each match."""
    results = [edit(match) if type(match.value) in types else None for match in draft.matches]
    if any(result is not None for result in results):
        db.put(key, draft.document())
    elif draft.path.is_legacy and not draft.matches_of(*types):
        raise _no_match(draft.path, f" or is not of type {_TYPE_NAMES[types[-1]]}")
    return results


def _reply(draft: Draft, results: list[Any]) -> Any:
    if draft.path.is_legacy:
        return next((result for result in reversed(results) if result is not None), None)
    return results


@json.write
def toggle(db: DatabaseHandle, key: bytes, path: bytes) -> object:
    """Inverts the booleans at a path."""
    draft = _draft(db, key, path)

    def invert(match: PathMatch) -> bytes | int:
        inverted = not match.value
        draft.replace(match, inverted)
        return to_text(inverted) if draft.path.is_legacy else int(inverted)

    return _reply(draft, _edit_each(db, key, draft, (bool,), invert))


@json.write
def numincrby(db: DatabaseHandle, key: bytes, path: bytes, value: bytes) -> object:
    """Adds to the numbers at a path."""
    return _calculate(db, key, path, value, operator.add)


@json.write
def nummultby(db: DatabaseHandle, key: bytes, path: bytes, value: bytes) -> object:
    """Multiplies the numbers at a path."""
    return _calculate(db, key, path, value, operator.mul)


def _calculate(db: DatabaseHandle, key: bytes, path: bytes, text: bytes, apply: Callable[[Any, Any], float]) -> object:
    draft = _draft(db, key, path)
    operand = parse(text, draft.allowance)
    if type(operand) not in NUMBERS:
        raise Refused("ERR the value is not a JSON number")

    def update(match: PathMatch) -> float:
        result = apply(match.value, operand)
        if not isfinite(result):
            raise Refused("ERR result is not a finite number")
        if isinstance(result, int) and result not in INTEGERS:
            result = float(result)
        draft.replace(match, result)
        return result

    results = _edit_each(db, key, draft, NUMBERS, update)
    signed = [float(each) if each is not None and each >= 2**63 else each for each in results]  # as RESP requires
    return ByProtocol(to_text(_reply(draft, results)), signed)


@json.write
def strappend(db: DatabaseHandle, key: bytes, path: bytes, value: bytes | None = None) -> object:
    """Appends a JSON string to the strings at a path. The path can be left out."""
    if value is None:
        path, value = b".", path
    draft = _draft(db, key, path)
    [suffix] = draft.new_values([value], len(draft.matches_of(str)))
    if type(suffix) is not str:
        raise Refused("ERR the value is not a JSON string: put it in double quotes")

    def append(match: PathMatch) -> int:
        string = match.value + suffix
        draft.replace(match, string)
        return len(string.encode())

    return _reply(draft, _edit_each(db, key, draft, (str,), append))


@json.write
def arrappend(db: DatabaseHandle, key: bytes, path: bytes, value: bytes, *more: bytes) -> object:
    """Appends JSON values to the arrays at a path."""
    return _insert(db, key, path, None, (value, *more))


@json.write
def arrinsert(db: DatabaseHandle, key: bytes, path: bytes, index: int, value: bytes, *more: bytes) -> object:
    """Inserts JSON values before an index of the arrays at a path."""
    return _insert(db, key, path, index, (value, *more))


def _insert(db: DatabaseHandle, key: bytes, path: bytes, index: int | None, texts: tuple[bytes, ...]) -> object:
    draft = _draft(db, key, path)
    values = draft.new_values(texts, len(draft.matches_of(list)))

    def insert(match: PathMatch) -> int:
        array = match.value
        at = len(array) if index is None else index
        if abs(at) > len(array):
            raise Refused("ERR index out of bounds")
        array[at:at] = values
        return len(array)

    return _reply(draft, _edit_each(db, key, draft, (list,), insert))


@json.write(memory="frees")
def arrpop(db: DatabaseHandle, key: bytes, path: bytes = b".", index: int = -1) -> object:
    """Removes and returns an element of the arrays at a path, by default the last one."""
    draft = _draft(db, key, path, shrinks=True)

    def pop(match: PathMatch) -> bytes | None:
        array = match.value
        if not array:
            return None
        nearest = max(-len(array), min(index, len(array) - 1))
        return _reply_text(array.pop(nearest), True, draft.allowance)

    return _reply(draft, _edit_each(db, key, draft, (list,), pop))


@json.write(memory="frees")
def arrtrim(db: DatabaseHandle, key: bytes, path: bytes, start: int, stop: int) -> object:
    """Trims the arrays at a path to an inclusive range."""
    draft = _draft(db, key, path, shrinks=True)

    def trim(match: PathMatch) -> int:
        last = max(stop, -len(match.value)) if draft.allowance.is_revised else stop
        match.value[:] = match.value[start : last + 1 or None]
        return len(match.value)

    return _reply(draft, _edit_each(db, key, draft, (list,), trim))


# Sizes


@json.procedure(name="json.debug", syntax="subcommand=(memory=(MEMORY name [path])|HELP)", hides_command=True)
def debug_memory(client: ClientHandle, subcommand: bytes, *arguments: bytes) -> Steps[object]:
    """Returns the sizes in bytes of the JSON texts at a path."""
    if subcommand.upper() == b"HELP":
        return [b"MEMORY <key> [path] - returns sizes in bytes", b"HELP - lists the subcommands"]
    if subcommand.upper() != b"MEMORY" or len(arguments) not in (1, 2):
        raise Refused("ERR unknown subcommand or wrong number of arguments. Try JSON.DEBUG HELP")
    key, path_text, *_ = *arguments, b"."
    path = compile_path(path_text, is_revised=True)
    matches = yield from client.call("JSON.GET", key, path.text)
    if matches is None:
        return 0 if path.is_legacy else []
    sizes = [len(text) for text in msgspec.json.decode(matches, type=list[msgspec.Raw])]
    if path.is_legacy and not sizes:
        raise _no_match(path)
    return sizes[0] if path.is_legacy else sizes


# Not supported


@json.read(keys=slice(0, 1))
def resp(_db: DatabaseHandle, _name: bytes, *_arguments: bytes) -> None:
    """Not supported."""
    raise Refused("ERR JSON.RESP is not supported: use JSON.GET")


@json.read(keys=slice(0, 1))
def debug(_db: DatabaseHandle, _subcommand: bytes, *_arguments: bytes) -> None:
    """Not supported in scripts.

    Logs record that its first argument is its key, so it cannot read the second. `debug_memory` answers clients.
    """
    raise Refused("ERR JSON.DEBUG is not supported: use MEMORY USAGE")

"""The changes of a `Machine` as the log holds them: (stored name, key, value), in the recorded schema.

MISSING as the value deletes a row. MISSING as the key assigns a plain field, or clears a Map. Every member decodes the
same bytes, also the leader, and by the rules of a snapshot. So all keep the same values, whatever their classes are.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from itertools import batched
from typing import Any, Final, NamedTuple

import msgspec
from msgspec import Raw
from msgspec.msgpack import Decoder, decode

from raftkv.errors import SchemaChanged
from raftkv.machine.declared import snapshots
from raftkv.machine.declared.decimals import encode, in_default_context
from raftkv.machine.declared.machine import Machine, executor_of
from raftkv.machine.declared.state import MISSING, Item, Map
from raftkv.machine.outcomes.group import Change
from raftkv.machine.schemas.codec import SCALARS
from raftkv.machine.schemas.completion import Complete, completer_of
from raftkv.machine.schemas.declarations import how_to_declare

CHANGES_PER_CALL: Final = 1000
"""A longer call into msgspec would keep the GIL, and stop the liveness heartbeats."""

_MISSING: Final = Raw(encode(MISSING))
_put: Final = object.__setattr__
_split: Final = Decoder(list[tuple[str, Raw, Raw]]).decode


class _Field(NamedTuple):
    """One field of a `Machine`, with the decoders for its changes.

    rows: None for a plain field. complete: takes (key, value).
    """

    attribute: str
    rows: Map[Any, Any] | None
    decode_key: Callable[[Raw], Any]
    decode_value: Callable[[Raw | bytes], Any]
    complete: Complete | None


class ChangeCodec:
    def __init__(self, machine: Machine) -> None:
        self._machine, self._executor = machine, executor_of(machine)
        declaration, names = self._executor.declaration, self._executor.stored_form.names
        self._fields = {names[attribute]: self._field(attribute) for attribute in declaration.fields}
        """By stored name."""

        self.decoded = in_default_context(self._decoded) if declaration.has_decimals else self._decoded
        """Decodes one result of `encoded`. Raises SchemaChanged if this member's classes cannot hold a change."""

    def _field(self, attribute: str) -> _Field:
        declaration = self._executor.declaration
        rows = None if attribute in declaration.first_values else getattr(self._machine, attribute)
        key, value = (Any, declaration.fields[attribute]) if rows is None else (rows.key_type, rows.value_type)
        complete = completer_of(tuple[key, value])  # type: ignore[valid-type]
        return _Field(attribute, rows, Decoder(key).decode, Decoder(value).decode, complete)

    # ---- encoding

    def encoded(self, changes: dict[Item, Any]) -> list[Raw]:
        """Encode changes for the log, in chunks of at most CHANGES_PER_CALL.

        `changes`: see `UndoLog.net_changes`. It has no `clear`: see `with_whole`.
        """
        if len(changes) <= CHANGES_PER_CALL:
            return [self._encoded(changes.items())]
        return [*map(self._encoded, batched(changes.items(), CHANGES_PER_CALL, strict=False))]

    def _encoded(self, changes: Iterable[tuple[Item, Any]]) -> Raw:
        form, fields, listed = self._executor.stored_form, self._fields, []
        names, converts = form.names, form.codec.converts_writes
        for item, value in changes:
            name, key = names[item[0]], item[1] if len(item) == 2 else MISSING
            field = fields[name]
            if converts or field.complete is not None:
                listed.append(form.codec.stored((name, key, _completed(field, key, value))))
            else:
                listed.append((name, key, value))
        return Raw(encode(listed))

    def with_whole(self, changes: dict[Item, Any], attributes: Iterable[str]) -> dict[Item, Any]:
        """Replace the changes of these fields by their whole content."""
        wanted = dict.fromkeys(attributes)
        whole = {item: value for item, value in changes.items() if item[0] not in wanted}
        for attribute in wanted:
            value = getattr(self._machine, attribute)
            whole[attribute,] = MISSING if isinstance(value, Map) else value
            if isinstance(value, Map):
                for key, encodable in value.encodable_rows():
                    whole[attribute, key] = encodable
        return whole

    # ---- decoding

    def _decoded(self, encoded: Raw) -> list[Change]:
        """Decode one chunk of changes. This runs once for each write, on every member."""
        form, fields, changes = self._executor.stored_form, self._fields, []
        is_unconverted = form.is_all_unconverted
        for name, key, value in _split(encoded):
            field = fields.get(name)
            if is_unconverted and field is not None and (change := _unconverted(field, key, value)) is not None:
                changes.append(change)
            else:
                changes += self._converted(name, field, decode(key), decode(value))
        return changes

    def _converted(self, name: str, field: _Field | None, key: Any, value: Any) -> Iterator[Change]:
        machine, form = self._machine, self._executor.stored_form
        restored = partial(snapshots.restored, machine, name)
        if field is None:
            if key == MISSING != value:
                form.require_dropped(name, value)
            elif value != MISSING and name not in form.removed:
                raise SchemaChanged(
                    f"other code: {type(machine).__name__} has no Map {name!r}, but a log entry stores a row in it",
                    how_to_declare(type(machine), name),
                )
        elif field.rows is None:
            kind = self._executor.declaration.fields[field.attribute]
            loaded = restored(form.loaded_field(name, value), kind)
            yield field.attribute, None, MISSING, _stable(field, name, loaded)
        elif key == MISSING:
            yield field.attribute, field.rows, MISSING, MISSING
        elif value == MISSING:
            yield field.attribute, field.rows, restored(form.loaded_key(name, key), field.rows.key_type), MISSING
        else:
            [(key, row)] = snapshots.restored_rows(machine, name, field.rows, [[key, value]], is_logged=True)
            with snapshots.keeping_rows(machine, name):
                kept = field.rows.kept_of(row)
            yield field.attribute, field.rows, key, kept if type(kept) is bytes else _stable(field, name, kept)

    # ---- the state

    def begin(self, time_ms: int, *, is_first: bool) -> None:
        """An outcome is about to be stored. The first replaces what `setup` has stored, which may have been edited."""
        if is_first:
            snapshots.restore(self._machine, self._executor, iter([encode((0, {}))]))
        if time_ms > self._machine.time_ms:
            _put(self._machine, "time_ms", time_ms)

    def store(self, changes: Sequence[Change]) -> None:
        """Apply committed changes."""
        for attribute, rows, key, value in changes:
            if rows is None:
                _put(self._machine, attribute, value)
            elif key is MISSING:
                rows.empty()
            else:
                rows._put(key, value)
        # Not earlier: a condition would be evaluated on the old state, and then sleep for good.
        if (wake_ups := self._executor.wake_ups) is not None and wake_ups.sleeping:
            wake_ups.on_changed((each,) if key is MISSING else (each, key) for each, _, key, _ in changes)


def _completed(field: _Field, key: Any, value: Any) -> Any:
    """Return a changed value as an object, with all its defaults. Other members may have other ones."""
    row = field.decode_value(value) if type(value) is Raw else value
    if field.complete is not None:
        field.complete((key, row))
    return row


def _unconverted(field: _Field, key: Raw, value: Raw) -> Change | None:
    """Decode a change that this member would encode alike. None: it needs a conversion."""
    attribute, rows, decode_key, decode_value, complete = field
    try:
        if rows is None:
            scalar = decode_value(value)
            return (attribute, None, MISSING, scalar) if type(scalar) in SCALARS else None
        if key == _MISSING:
            return None
        own_key = decode_key(key)
        if type(own_key) not in SCALARS and _differs(own_key, key, complete):
            return None
        kept = MISSING if value == _MISSING else rows.kept_if_unchanged(value, complete)
    except ValueError, msgspec.DecodeError:
        return None
    return attribute, rows, own_key, kept


def _differs(key: Any, encoded: Raw, complete: Complete | None) -> bool:
    if complete is not None:
        complete(key)
    return Raw(encode(key)) != encoded


def _stable(field: _Field, name: str, value: Any) -> Any:
    """Return a value that a snapshot would give back as it is. Raises SchemaChanged."""
    value = field.decode_value(encode(value))
    if encode(field.decode_value(encoded := encode(value))) != encoded:
        raise SchemaChanged(
            f"a value of {name} that changes each time that it is decoded", "make its __post_init__ idempotent"
        )
    return value

"""Matches the durable effects in an outbox with the methods of edited code, for `code_check.py`.

Arguments are stored by position, without the names of their parameters. So only a wrong number of them is certain to be
an error. For swapped parameters or another unit, the user gets a list of what each parameter would receive.
"""

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping

from raftkv.commands.replies import printable
from raftkv.machine.declared.annotations import annotation_texts
from raftkv.machine.declared.effects import DeclaredEffect
from raftkv.machine.declared.machine import declared_machine, executor_of
from raftkv.machine.interface import Effect, StateMachine
from raftkv.wording import counted


class PendingEffects:
    """The durable effects in an outbox, checked against a machine's methods.

    listed: a line for each name. problems: the calls that would fail at every retry.
    """

    def __init__(self, machine: StateMachine, outbox: Iterable[Effect]) -> None:
        self.listed: list[str] = []
        self.problems: list[str] = []
        declared = declared_machine(machine)
        self._executor = None if declared is None else executor_of(declared)
        by_name = defaultdict(list)
        for effect in outbox:
            by_name[effect.name].append(effect)
        for name in sorted(by_name):
            self._check(name, by_name[name])

    def _check(self, name: str, calls: list[Effect]) -> None:
        line = f"{counted(len(calls), 'call', grouped=True)} of {printable(name.encode())}"
        if self._executor is None:
            self.listed.append(line + _stored_types(calls, {}))
        elif name in self._executor.stored_form.removed:
            self.listed.append(f"{line}, which this code discards, because it removes that effect")
        elif (effect := self._executor.declared_effect(calls[0])) is None:
            self.problems.append(f"the outbox has {line}, an effect that this code lacks. Restore its method")
        else:
            self.listed.append(line + _stored_types(calls, _parameter_labels(effect)))
            self.problems += _wrong_numbers(effect, calls)


def _parameter_labels(effect: DeclaredEffect) -> dict[int, str]:
    """Return position -> the name and annotation of the parameter that takes it."""
    _, *parameters = effect.signature.parameters.values()
    labels, texts = {}, annotation_texts(effect.method)
    for position, each in enumerate(parameters):
        if each.kind in (each.POSITIONAL_ONLY, each.POSITIONAL_OR_KEYWORD):
            labels[position] = f"{each.name} ({texts[each.name]})" if each.name in texts else each.name
    return labels


def _stored_types(calls: list[Effect], labels: Mapping[int, str]) -> str:
    """Return the rest of a line, such as ": euros (Decimal) gets int"."""
    types = defaultdict(set)
    for call in calls:
        for position, argument in enumerate(call.arguments):
            label = labels.get(position) or f"argument {position + 1}"
            types[label].add("None" if argument is None else type(argument).__name__)
    parts = [f"{label} gets {' or '.join(sorted(names))}" for label, names in types.items()]
    return f": {', '.join(parts)}" if parts else ""


def _wrong_numbers(effect: DeclaredEffect, calls: list[Effect]) -> Iterator[str]:
    keywords = {"effect_id": ""} if effect.wants_id else {}
    for length, count in sorted(Counter(len(call.arguments) for call in calls).items()):
        try:
            effect.signature.bind("self", *range(length), **keywords)
        except TypeError as error:
            yield (
                f"{counted(count, 'pending call', grouped=True)} of {effect.name} with {counted(length, 'argument')}"
                f" would fail at every retry ({error}). Only append parameters with defaults. For any other change, add"
                " a new effect, and remove the old one when none of its calls is pending"
            )

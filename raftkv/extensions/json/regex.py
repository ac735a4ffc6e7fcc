"""Matches a regular expression without backtracking: it builds an NFA, and from that a DFA as far as a string needs it.

Writes use paths, so the result and the cost must be the same on all members. No library counts its steps, and the
Unicode tables of all depend on their versions.
"""

from collections.abc import Callable
from itertools import chain
from typing import Final, NamedTuple

from raftkv.extensions.json.regex_syntax import (
    Alternation,
    Anchor,
    CharacterClass,
    Quantified,
    RegexNode,
    is_word,
    parse_regex,
)

_STEPS_PER_PATTERN_CHARACTER: Final = 4
_STEPS_PER_TRANSITION: Final = 4
_CHARACTERS_PER_STEP: Final = 8
_MATCHED: Final = 0
"""The number of the final state, in both automata."""


class _NfaState(NamedTuple):
    condition: CharacterClass | Anchor | None
    successors: list[int]


class _DfaState(NamedTuple):
    """A state of the DFA: the NFA states that are active together.

    before: stands for the previous character, as far as anchors can tell characters apart.
    """

    nfa_states: frozenset[int]
    before: str


class Regex:
    """Its cost depends on the strings that it has seen, so it must not outlive a command.

    step: counts work, and raises Refused at the limit.
    """

    def __init__(self, pattern: str, step: Callable[[int], None]) -> None:
        step(_STEPS_PER_PATTERN_CHARACTER * len(pattern))
        self._step = step
        self._nfa = [_NfaState(None, [])]
        self._nfa_start = self._compile(parse_regex(pattern), _MATCHED)
        self._dfa = [_DfaState(frozenset({_MATCHED}), "")]
        self._dfa_numbers: dict[_DfaState, int] = {}
        self._transitions: dict[tuple[int, str], int] = {}
        self._dfa_start = self._number_of(_DfaState(frozenset(), ""))

    def is_found_in(self, string: str) -> bool:
        self._step(1 + len(string) // _CHARACTERS_PER_STEP)
        state = self._dfa_start
        for character in chain(string, [""]):
            key = state, character
            if (following := self._transitions.get(key)) is None:
                following = self._transitions[key] = self._follow(self._dfa[state], character)
            if following == _MATCHED:
                return True
            state = following
        return False

    def _follow(self, state: _DfaState, character: str) -> int:
        """A match may begin at any position. The order of the visits decides where the limit of steps is reached."""
        self._step(_STEPS_PER_TRANSITION)
        pending = [self._nfa_start, *sorted(state.nfa_states)]
        visited: set[int] = set()
        reached: set[int] = set()
        while pending:
            self._step(1)
            if (number := pending.pop()) in visited:
                continue
            visited.add(number)
            condition, successors = self._nfa[number]
            if isinstance(condition, CharacterClass):
                self._step(1 + len(condition.tests))
                if character and condition.contains(character):
                    reached.update(successors)
            elif condition is None or condition.holds(state.before, character):
                pending += successors
        if _MATCHED in visited:
            return _MATCHED
        return self._number_of(_DfaState(frozenset(reached), _representative(character)))

    def _number_of(self, state: _DfaState) -> int:
        if state not in self._dfa_numbers:
            self._dfa_numbers[state] = len(self._dfa)
            self._dfa.append(state)
        return self._dfa_numbers[state]

    def _compile(self, node: RegexNode, then: int) -> int:
        """Return the NFA state from which a match of `node` leads to the state `then`."""
        self._step(1)
        if isinstance(node, Alternation):
            return self._add(None, [self._compile_sequence(branch, then) for branch in node.branches])
        if isinstance(node, Quantified):
            return self._compile_repetition(node, then)
        return self._add(node, [then])

    def _compile_sequence(self, nodes: list[RegexNode], then: int) -> int:
        for node in reversed(nodes):
            then = self._compile(node, then)
        return then

    def _compile_repetition(self, repetition: Quantified, then: int) -> int:
        node, least, most = repetition
        start = self._add(None, [then])
        if most is None:
            self._nfa[start].successors.append(self._compile(node, start))
        else:
            for _ in range(most - least):
                start = self._add(None, [then, self._compile(node, start)])
        for _ in range(least):
            start = self._compile(node, start)
        return start

    def _add(self, condition: CharacterClass | Anchor | None, successors: list[int]) -> int:
        self._step(len(successors))
        self._nfa.append(_NfaState(condition, successors))
        return len(self._nfa) - 1


def _representative(character: str) -> str:
    if character == "\n":
        return character
    return "a" if is_word(character) else " "

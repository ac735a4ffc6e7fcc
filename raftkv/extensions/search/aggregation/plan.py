"""Turns the arguments of FT.AGGREGATE into stages."""

from random import Random
from typing import Final

from raftkv.extensions.search.aggregation.cursors import COUNT_DEFAULT, IDLE_MS_MAX
from raftkv.extensions.search.aggregation.expressions import TOKENS_MAX, compile_expression
from raftkv.extensions.search.aggregation.reducers import read_reducer
from raftkv.extensions.search.aggregation.stages import Apply, Count, Filter, GroupBy, Limit, Sort, Stage
from raftkv.extensions.search.commands.arguments import Arguments, error, shown
from raftkv.extensions.search.commands.options import QueryOptions, read_duration_ms, read_field_list, read_limit
from raftkv.extensions.search.model import HITS_MAX

STAGES_MAX: Final = 32
SORT_KEYS_MAX: Final = 8
GROUP_OUTPUTS_MAX: Final = 128


class Plan:
    def __init__(self, arguments: Arguments, random: Random) -> None:
        self._random = random
        self.options = QueryOptions()
        self.stages: list[Stage] = []
        self.loaded: list[tuple[bytes, bytes]] = []
        self.loads_all = False
        self.adds_scores = False
        self.has_cursor = False
        self.cursor_count = COUNT_DEFAULT
        self.cursor_idle_ms = IDLE_MS_MAX
        while arguments:
            self._read_option(arguments)
        self._pair_sorts_with_limits()
        self.counter = self._add_counter()

    def _read_option(self, arguments: Arguments) -> None:
        match option := arguments.keyword():
            case "LOAD":
                self._read_load(arguments)
            case "ADDSCORES":
                self.adds_scores = True
            case "APPLY":
                text = arguments.word(option)
                self._add(Apply(compile_expression(text), arguments.alias(text)))
            case "FILTER":
                self._add(Filter(compile_expression(arguments.word(option))))
            case "GROUPBY":
                self._add(_read_group(arguments, self._random))
            case "SORTBY":
                self._add(_read_sort(arguments))
            case "LIMIT":
                self._add(Limit(read_limit(arguments)))
            case "WITHCURSOR":
                self.has_cursor = True
            case "COUNT" if self.has_cursor:
                self.cursor_count = arguments.integer(option, 1, HITS_MAX)
            case "MAXIDLE" if self.has_cursor:
                self.cursor_idle_ms = read_duration_ms(arguments, option, IDLE_MS_MAX)
            case _:
                self.options.read(option, arguments)

    def _read_load(self, arguments: Arguments) -> None:
        if any(isinstance(stage, GroupBy) for stage in self.stages):
            raise error("LOAD must precede GROUPBY")
        if arguments.accept("*"):
            self.loads_all = True
        else:
            read_field_list(arguments, "LOAD", self.loaded)

    def _add(self, stage: Stage) -> None:
        self.stages.append(stage)
        if len(self.stages) > STAGES_MAX:
            raise error(f"An aggregation can have at most {STAGES_MAX} stages")
        if sum(each.cost for each in self.stages if isinstance(each, Apply | Filter)) > TOKENS_MAX:
            raise error(f"The expressions of an aggregation can have at most {TOKENS_MAX} tokens")

    def _pair_sorts_with_limits(self) -> None:
        """As in Redis, adjacent SORTBY and LIMIT are one step that sorts first. A later LIMIT replaces MAX."""
        place = 0
        while place < len(self.stages):
            match self.stages[place : place + 2]:
                case [Sort() as sort, Limit() as limit]:
                    sort.keep(limit.places.stop)
                    place += 2
                case [Limit() as limit, Sort() as sort]:
                    sort.keep_at_most(limit.places.stop)
                    self.stages[place : place + 2] = sort, limit
                    place += 2
                case _:
                    place += 1

    def _add_counter(self) -> Count:
        """The total is the number of rows before the final SORTBY and LIMIT, so that clients can paginate."""
        place = len(self.stages)
        while place and isinstance(self.stages[place - 1], Sort | Limit):
            place -= 1
        counter = Count()
        self.stages.insert(place, counter)
        return counter

    def implicit_properties(self) -> list[bytes]:
        """Return the properties that stages read from the documents, although LOAD does not name them."""
        known = {name for _, name in self.loaded}
        implicit: list[bytes] = []
        is_grouped = False
        for stage in self.stages:
            missing = [name for name in dict.fromkeys(stage.inputs) if name not in known]
            if missing and is_grouped:
                raise error(f"Property `{shown(missing[0])}` not loaded nor in pipeline")
            implicit += missing
            if isinstance(stage, GroupBy):
                known, is_grouped = set(stage.outputs), True
            else:
                known.update(missing, stage.outputs)
        return implicit


def _property(word: bytes, option: str) -> bytes:
    if not word.startswith(b"@"):
        raise error(f"Bad argument for {option}: write the property as `@{shown(word)}`")
    return word[1:]


def _read_group(arguments: Arguments, random: Random) -> GroupBy:
    properties = [_property(word, "GROUPBY") for word in arguments.counted("GROUPBY", GROUP_OUTPUTS_MAX)]
    reducers = []
    while arguments.accept("REDUCE"):
        reducers.append(read_reducer(arguments, random))
        if len(properties) + len(reducers) > GROUP_OUTPUTS_MAX:
            raise error(f"GROUPBY can have at most {GROUP_OUTPUTS_MAX} properties and reducers")
    return GroupBy(properties, reducers)


def _read_sort(arguments: Arguments) -> Sort:
    words = Arguments(arguments.counted("SORTBY"))
    keys = []
    while words:
        keys.append((_property(words.word("SORTBY"), "SORTBY"), words.is_descending()))
        if len(keys) > SORT_KEYS_MAX:
            raise error(f"SORTBY can have at most {SORT_KEYS_MAX} properties")
    count = arguments.integer("MAX", 0, HITS_MAX) if arguments.accept("MAX") else 0
    return Sort(keys, count or None)

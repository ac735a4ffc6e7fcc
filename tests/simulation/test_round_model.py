"""An exhaustive model of the failure rules of rounds (`sharding/transactions/entries.py`).

One member sends one transaction for two groups, again and again until it is decided. A step is delivered at most once,
at any later time. Group 1 may change its leader, a former leader goes on with its round, the sequencer may stop waiting
for a vote, and a participant may resolve its lock at any time.
"""

from typing import NamedTuple

import pytest

GROUPS = frozenset({2, 3})
ROUNDS_MAX = TERMS_MAX = 2


class Round(NamedTuple):
    id: int
    term: int
    fence: int
    has_batch: bool = True
    votes: frozenset = frozenset()


class World(NamedTuple):
    term: int = 1
    fence: int = 0
    started: int = 0
    is_queued: bool = True
    open_rounds: frozenset = frozenset()
    steps: frozenset = frozenset()  # on their way: (name, group, round, fence or whether the transaction runs)
    prepared: frozenset = frozenset()  # (group, round, fence)
    notes: frozenset = frozenset()  # (round, groups that have voted, whether the transaction runs)
    executed: tuple = ()
    is_acknowledged: bool = False


def of_sequencer(world, rules):
    if world.is_queued and world.started < ROUNDS_MAX:
        new = Round(world.started, world.term, world.fence)
        steps = world.steps | {("prepare", group, new.id, new.fence) for group in GROUPS}
        yield world._replace(started=new.id + 1, is_queued=False, open_rounds=world.open_rounds | {new}, steps=steps)
    if world.term < TERMS_MAX:  # the member sends its batch again unless a decision has named it
        yield world._replace(term=world.term + 1, is_queued=not world.is_acknowledged)
    for each in world.open_rounds:
        without = world._replace(open_rounds=world.open_rounds - {each})
        is_current = each.term == world.term
        if is_current and each.has_batch:  # the same after a new link
            synced = each._replace(has_batch="a leader sync drops the batch" not in rules)
            yield without._replace(open_rounds=without.open_rounds | {synced}, is_queued=True)
        yield decided(without, each, rules)
        if not is_current:
            yield without


def decided(world, round_, rules):
    is_awaited = round_.has_batch and round_.term == world.term
    is_deposed = round_.term != world.term and "a decision needs its term" in rules
    is_fenced = round_.fence < world.fence and "a decision needs its fence" in rules
    if is_deposed or is_fenced:
        return world._replace(is_queued=world.is_queued or is_awaited)
    runs = round_.has_batch and (round_.votes == GROUPS or "a silent group refuses" not in rules)
    return world._replace(
        notes=world.notes | {(round_.id, round_.votes, runs)},
        is_acknowledged=world.is_acknowledged or (is_awaited and runs),
        is_queued=world.is_queued or (is_awaited and not runs),
    )


def of_participants(world):
    for step in world.steps:
        name, group, id_, detail = step
        after = world._replace(steps=world.steps - {step})
        locks = {each for each in world.prepared if each[0] == group}
        if name == "prepare":
            yield after  # it is lost, or refused
            if not locks:
                voted = {
                    each._replace(votes=each.votes | {group}) if each.id == id_ else each for each in world.open_rounds
                }
                after = after._replace(prepared=world.prepared | {(group, id_, detail)})
                yield from (after, after._replace(open_rounds=frozenset(voted)))
        else:
            executed = tuple(sorted((*world.executed, group))) if detail else world.executed
            yield after._replace(prepared=world.prepared - locks, executed=executed)


def of_resolvers(world, rules):
    """The sequencer's own `Commit` and `Abort` do what these do, only sooner."""
    finishing = {group for name, group, *_ in world.steps if name == "finish"}
    for group, id_, fence in (each for each in world.prepared if each[0] not in finishing):
        note = next((each for each in world.notes if each[0] == id_), None)
        runs = note is not None and (note[2] or "a note says what is left out" not in rules)
        new_fence = world.fence if note else max(world.fence, fence + 1)
        yield world._replace(fence=new_fence, steps=world.steps | {("finish", group, id_, runs)})
    for note in world.notes:
        is_needed = any(id_ == note[0] and group in note[1] for group, id_, _ in world.prepared)
        if not is_needed or "a note outlasts its locks" not in rules:
            yield world._replace(notes=world.notes - {note})


def explore(rules):
    """Return all worlds in which nothing is open."""
    seen, unexplored = {World()}, [World()]
    while unexplored:
        world = unexplored.pop()
        found = {*of_sequencer(world, rules), *of_participants(world), *of_resolvers(world, rules)} - seen
        seen |= found
        unexplored += found
    return [world for world in seen if not (world.open_rounds or world.steps or world.prepared)]


RULES = (
    "a leader sync drops the batch",
    "a decision needs its term",
    "a decision needs its fence",
    "a silent group refuses",
    "a note says what is left out",
    "a note outlasts its locks",
)
RIGHT_ENDS = {(True, (2, 3)), (False, ())}


def ends(rules):
    return {(world.is_acknowledged, world.executed) for world in explore(rules)}


@pytest.mark.long
def test_a_transaction_runs_once_in_all_groups_or_in_none():
    assert ends(RULES) == RIGHT_ENDS


@pytest.mark.long
@pytest.mark.deep
@pytest.mark.parametrize("missing", RULES)
def test_each_rule_is_needed(missing):
    assert ends({*RULES} - {missing}) > RIGHT_ENDS

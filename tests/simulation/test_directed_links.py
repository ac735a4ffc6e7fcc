"""What replicas see of a relay: the link between two leaders falls silent, and another one replaces it.

The relay itself is below the simulator. tests/integration/test_broken_links.py has it.
"""

import pytest

from raftkv.commands.failures import USERS_OUTDATED
from raftkv.machine.internal_commands import users_command
from tests.support.simulated_groups import ask, begin_move, end_of_move, grouped, replies, says, send


def reroute(simulation) -> None:
    """What was on the old link is lost."""
    simulation.network.break_link(1, 4)
    simulation.network.heal_all()


@pytest.mark.long
@pytest.mark.parametrize("cuts", [[(1, 4)], [(4, 1)], [(1, 4), (4, 1)]])
def test_writes_and_a_move_go_on_over_the_new_link(cuts) -> None:
    simulation = grouped()
    assert ask(simulation, 1, 2, "INCR moved") == 1
    for cut in cuts:
        simulation.network.cut(*cut)
    writes = [send(simulation, 1, 1, "INCR n"), send(simulation, 4, 0, "INCR n")]
    begin_move(simulation, 2, 2)
    simulation.run_for(100)
    reroute(simulation)
    assert [replies(simulation, each) for each in writes] == [[1], [1]]
    assert not end_of_move(simulation)
    assert [ask(simulation, 1, 1, "INCR n"), ask(simulation, 4, 0, "INCR n")] == [2, 2]
    assert ask(simulation, 1, 2, "INCR moved") == 2


def test_a_group_is_behind_on_users_until_the_link_is_replaced() -> None:
    simulation = grouped()
    groups = simulation.members[1].replica.groups
    simulation.network.cut(1, 4)
    ask(simulation, 1, 0, users_command(0, {b"app": b"on"}))
    assert groups.behind_on_users() == [2]
    refused = send(simulation, 5, 0, "INCR n")
    replies(simulation, refused)
    assert says(refused.replies[0], USERS_OUTDATED.format(group=2).text), refused
    reroute(simulation)
    simulation.run_until(lambda: not groups.behind_on_users(), 5000, "group 2 has the users")
    assert ask(simulation, 5, 0, "INCR n") == 1

"""Real members stop one by one under load, and start with edited code. The simulator has all other orders."""

import pytest

from tests.integration.deployment import Deployment
from tests.support.code_as_text import COUNTER, LOW_LEVEL_COUNTER, edited

pytestmark = [pytest.mark.slow, pytest.mark.long]

NEW_STEP = 10**9


@pytest.mark.parametrize(
    ("source", "first_started"),
    [(COUNTER, 2), (COUNTER, 3), pytest.param(LOW_LEVEL_COUNTER, 2, marks=pytest.mark.deep)],
    ids=["followers first", "all together", "low-level"],
)
def test_an_edit_after_a_clean_stop_keeps_the_acknowledged_writes(tmp_path, source, first_started):
    new = edited(source, {"STEP = 1": f"STEP = {NEW_STEP}"})
    with Deployment(tmp_path, source, pause_s=0) as cluster:
        order = cluster.leader_last()
        cluster.stop_all(order)
        cluster.stop_load()
        for member in order[:first_started]:
            cluster.start(member, new)
        assert cluster.ask("GET") % NEW_STEP >= max(cluster.acknowledged)
        for member in order[first_started:]:
            cluster.start(member, new)
        cluster.start_load()
        cluster.finish()
        assert not any("stop_incomplete" in member.log_text() for member in cluster)

"""User code may forbid the repair of a log. `tests/integration/test_scrub.py` has the repair itself."""

import pytest

from raftkv.errors import StorageCorrupt
from tests.server.test_extra_snapshots import NO_SNAPSHOTS, replica_of, serve
from tests.support.code_as_text import DOUBLED, LOW_LEVEL_COUNTER, edited
from tests.support.waiting import let_run_until


@pytest.mark.parametrize(
    ("edits", "obstacle"), [({"def restore": "def unused"}, "has no snapshot()"), (DOUBLED, "SAVE has not confirmed")]
)
async def test_the_log_stays_if_no_snapshot_can_take_its_place(tmp_path, edits, obstacle):
    async with serve(tmp_path, LOW_LEVEL_COUNTER, NO_SNAPSHOTS) as server:
        await server.write("ADD")
    async with serve(tmp_path, edited(LOW_LEVEL_COUNTER, edits)) as server:
        scrub = server._member.frontend.scrub
        scrub.on_log_damaged(StorageCorrupt("a flipped bit"))
        await let_run_until("the repair is refused", lambda: scrub.repair_obstacle)
        assert obstacle in scrub.repair_obstacle
        assert replica_of(server).snapshots.newest is None

"""User code may forbid the repair of a log. `tests/integration/test_scrub.py` has the repair itself."""

from raftkv.errors import StorageCorrupt
from tests.server.test_extra_snapshots import replica_of, serve
from tests.support.code_as_text import LOW_LEVEL_COUNTER, edited
from tests.support.waiting import let_run_until


async def test_the_log_stays_if_no_snapshot_can_take_its_place(tmp_path):
    async with serve(tmp_path, edited(LOW_LEVEL_COUNTER, {"def restore": "def unused"})) as server:
        await server.write("ADD")
        scrub = server._member.frontend.scrub
        scrub.on_log_damaged(StorageCorrupt("a flipped bit"))
        await let_run_until("the repair is refused", lambda: scrub.repair_obstacle)
        assert "has no snapshot()" in scrub.repair_obstacle
        assert replica_of(server).snapshots.newest is None

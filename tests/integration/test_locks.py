"""Locks of a cluster whose members are paused and killed. `locks.py` explains it, and does the same for longer."""

import pytest

from tests.integration import locks

pytestmark = [pytest.mark.processes, pytest.mark.long]


def test_no_lock_is_given_early(tmp_path):
    assert "none given early" in locks.run(tmp_path, 15)

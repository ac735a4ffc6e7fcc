"""Moments of a cluster whose members are killed. `past.py` explains it, and does the same for longer."""

import pytest

from tests.integration import past

pytestmark = [pytest.mark.processes, pytest.mark.long]


@pytest.mark.parametrize("outage_s", [0, 3], ids=["directory", "s3"])
def test_each_restored_moment_equals_the_model(tmp_path, outage_s):
    assert "5 moments equal the model" in past.run(tmp_path, 1, 5, outage_s)

"""The short form of `much_data.py`."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.integration.much_data import run

pytestmark = [pytest.mark.processes, pytest.mark.long, pytest.mark.deep]

PATIENT = (
    *("--raft-election-timeout-ms-min", "3000", "--raft-election-timeout-ms-max", "4000"),
    *("--raft-request-timeout-ms", "30000", "--raft-no-leader-wait-ms", "30000"),
)
"""A busy machine must cause neither an election nor an error."""


@pytest.mark.parametrize("is_limited", [False, True])
def test_restarts_under_load_cause_no_error(tmp_path: Path, is_limited: bool) -> None:
    limits = ("--snapshot-log-bytes-max", "500000", "--storage-log-cache-bytes-max", "0") if is_limited else ()
    result = run(30_000, tmp_path, *PATIENT, *limits)
    assert (result.elections, result.errors, result.installed > 0) == (0, [], is_limited)

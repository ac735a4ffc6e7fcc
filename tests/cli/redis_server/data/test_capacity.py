"""The remedies for data that exceeds `maxmemory` at the first import."""

from unittest import mock

import pytest

from raftkv import config
from raftkv.cli.redis_server.data import capacity
from raftkv.errors import InvalidRequest
from raftkv.settings import DEFAULTS, MIB


@pytest.mark.parametrize(
    ("used_mib", "remedy"), [(600, r"--maxmemory 660mb\.$"), (970, r"--maxmemory 1067mb, .* 1115 MiB of memory\.$")]
)
def test_the_named_limit_fits_into_the_named_memory(used_mib, remedy, monkeypatch):
    monkeypatch.setattr(capacity, "available_bytes", lambda: 1024 * MIB)
    monkeypatch.setattr(capacity, "PROGRAM", mock.Mock())
    settings = config.with_values({"redis.memory_bytes_max": 500 * MIB}, "the test", DEFAULTS)
    with pytest.raises(InvalidRequest, match=remedy):
        capacity.ImportCapacity("dump.rdb", settings).check_limit(
            used_mib * MIB - 1, log=None, was_full=False, start_empty=""
        )

"""All tables of cases of `tests/redis_machine/`."""

from __future__ import annotations

from tests.redis_machine import (
    test_bitmaps,
    test_dumping,
    test_expiry,
    test_geo,
    test_hash_expiry,
    test_hashes,
    test_hyperloglog,
    test_keys,
    test_lcs,
    test_lists,
    test_newer_data,
    test_newer_scripts,
    test_newer_streams,
    test_objects,
    test_scan,
    test_scripts,
    test_sets,
    test_sort,
    test_streams,
    test_strings,
    test_zsets,
)
from tests.redis_machine.servers import REDIS_7

MODULES = (
    test_bitmaps,
    test_dumping,
    test_expiry,
    test_geo,
    test_hash_expiry,
    test_hashes,
    test_hyperloglog,
    test_keys,
    test_lcs,
    test_lists,
    test_newer_data,
    test_newer_streams,
    test_objects,
    test_scan,
    test_newer_scripts,
    test_scripts,
    test_sets,
    test_sort,
    test_streams,
    test_strings,
    test_zsets,
)
CASES = [case for module in MODULES for case in module.CASES]
SHARED = [case for case in CASES if case.is_for(REDIS_7)]

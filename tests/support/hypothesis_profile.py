"""A pytest plugin that makes Hypothesis draw the same examples in every run. --hypothesis-seed chooses others."""

import pytest
from hypothesis import HealthCheck, settings
from hypothesis.internal.conjecture import providers


def pytest_configure(config):
    is_fixed = config.getoption("--hypothesis-seed") is None
    # A slow machine is no failure. The parent is named, because Hypothesis chooses another one if CI is set.
    settings.register_profile(
        "untimed",
        settings.get_profile("default"),
        deadline=None,
        suppress_health_check=[HealthCheck.too_slow],
        derandomize=is_fixed,
        database=None,
    )
    settings.load_profile("untimed")
    if is_fixed:
        # Hypothesis also draws the constants of all imported modules, and those depend on the tests that ran earlier.
        patch = pytest.MonkeyPatch()
        patch.setattr(providers, "_get_local_constants", providers.Constants)
        config.add_cleanup(patch.undo)

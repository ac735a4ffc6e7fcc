"""Puts single cases of a parametrized test into a slower tier (docs/internals/testing.md)."""

import pytest


def deep(*values):
    """Return a case that only `make test-deep` runs. Its test needs the mark `long`."""
    return pytest.param(*values, marks=pytest.mark.deep)

"""A pytest plugin. Enable it with ``pytest_plugins = ["raftkv.testing.fixtures"]``."""

from collections.abc import Callable, Iterator
from contextlib import ExitStack

import pytest

from raftkv.testing.cluster import EmbeddedCluster

__all__ = ["raftkv_cluster"]


@pytest.fixture
def raftkv_cluster() -> Iterator[Callable[..., EmbeddedCluster]]:
    """A function that starts a cluster for this test. It takes the arguments of `raftkv.testing.EmbeddedCluster`."""
    with ExitStack() as stack:
        yield lambda *arguments, **options: stack.enter_context(EmbeddedCluster(*arguments, **options))

"""A member needs Linux, for epoll, eventfd, timerfd and more. Clients and most tools do not."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from contextlib import contextmanager

from raftkv.errors import Unsupported


def require_linux() -> None:
    """Raise Unsupported on any other system."""
    if sys.platform != "linux":
        raise Unsupported(
            f"this part of raftkv needs Linux, not {sys.platform}: run it in a container"
            " (see docs/getting-started/install.md) or on a machine with Linux"
        )


@contextmanager
def explaining_imports() -> Iterator[None]:
    """Windows lacks parts of Python that raftkv imports. Raise Unsupported then, in place of ImportError."""
    try:
        yield
    except ImportError as error:
        if error.name in sys.stdlib_module_names:
            require_linux()
        raise

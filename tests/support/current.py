"""Lets mypy look again at an attribute that an earlier assertion has compared."""

from typing import Any


def current(value: object) -> Any:
    """Return `value`, but hide its type from mypy.

    After ``assert node.role is Role.FOLLOWER`` mypy believes that the role never changes, although the next call may
    change it. A second assertion would then be an error, and mypy would skip the rest of the test. So the second one
    says ``assert current(node.role) is Role.LEADER``.
    """
    return value

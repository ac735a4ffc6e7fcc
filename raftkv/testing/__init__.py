"""Tools for testing state machines and extensions (docs/guides/testing.md).

harness.py       `Harness` executes commands without a server
cluster.py       `EmbeddedCluster` runs real members in this process
fixtures.py      the pytest fixture for such a cluster
code_check.py    `check_code` tries new code on existing data
conformance.py   finds nondeterminism
"""

from importlib import import_module
from typing import TYPE_CHECKING

__all__ = ["EmbeddedCluster", "Harness", "check_code"]

if TYPE_CHECKING:
    from raftkv.testing.cluster import EmbeddedCluster
    from raftkv.testing.code_check import check_code
    from raftkv.testing.harness import Harness
else:
    # Imported on first use, because the other tools do not need the server.
    _MODULES = {
        "EmbeddedCluster": "raftkv.testing.cluster",
        "Harness": "raftkv.testing.harness",
        "check_code": "raftkv.testing.code_check",
    }

    def __getattr__(name: str) -> object:
        if name not in _MODULES:
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        return getattr(import_module(_MODULES[name]), name)

    def __dir__() -> list[str]:
        return list(__all__)

"""Imports modules in a thread at their first use, because a large library would block the event loop."""

import importlib
import sys
import threading
from collections.abc import Sequence
from contextlib import suppress


class ModuleLoader:
    def __init__(self) -> None:
        self._loaded: set[str] = set()
        self._thread: threading.Thread | None = None

    def load(self, modules: Sequence[str]) -> bool:
        """Return whether these modules are imported. If not, ask again later."""
        if self._loaded.issuperset(modules):
            return True
        if self._thread is not None and self._thread.is_alive():  # sys.modules may have incomplete modules
            return False
        if all(name in sys.modules for name in modules):
            self._loaded.update(modules)
            return True
        self._thread = threading.Thread(target=self._import, args=(modules,), name="imports", daemon=True)
        self._thread.start()
        return False

    def _import(self, modules: Sequence[str]) -> None:
        for name in modules:
            with suppress(Exception):  # the extension's own import raises it again, where it is logged
                importlib.import_module(name)
            self._loaded.add(name)

"""Tells the operator when a version of an extension becomes active."""

from __future__ import annotations

from typing import Any

from raftkv.machine.extensions import ActiveVersions, LoadedExtensions


class ExtensionsLog:
    def __init__(self, extensions: LoadedExtensions, log: Any) -> None:
        self._extensions = extensions
        self._log = log
        self._logged: ActiveVersions = {}
        for name, (version, _) in extensions.newest.items():
            log.info("extension_loaded", extension=name, version=version)

    def on_tick(self) -> None:
        for name, version in self._extensions.active.items():
            if self._logged.get(name) != version:
                self._logged[name] = version
                self._log.info("extension_active", extension=name, version=version[0])

"""Tells the operator when a version of an extension becomes active, or is active but not loaded."""

from typing import Any

from raftkv.machine.extensions import ActiveVersions, LoadedExtensions


class ExtensionsLog:
    def __init__(self, extensions: LoadedExtensions, log: Any) -> None:
        self._extensions = extensions
        self._log = log
        self._logged: ActiveVersions = {}
        self._missing: set[str] = set()
        for name, (version, _) in extensions.newest.items():
            log.info("extension_loaded", extension=name, version=version)

    def on_tick(self) -> None:
        for name, version in self._extensions.active.items():
            if self._logged.get(name) != version:
                self._logged[name] = version
                self._log.info("extension_active", extension=name, version=version[0])
        missing = {each.extension for each in self._extensions.missing}
        for name in sorted(missing - self._missing):
            self._log.warning(
                "extension_missing",
                extension=name,
                reason="it stays active until no member loads it. This member stops if a log entry needs it meanwhile",
                to_do="to keep it, restart this member with --extension. To remove it, restart the others without it",
            )
        self._missing = missing

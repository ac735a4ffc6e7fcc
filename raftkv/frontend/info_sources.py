"""What several sections of INFO need. It is collected at most once for a command."""

from collections.abc import Mapping
from functools import cached_property

from raftkv.frontend.frontend import Frontend
from raftkv.replica.status import GroupStatus


class InfoSources:
    def __init__(self, frontend: Frontend) -> None:
        self.frontend = frontend

    @cached_property
    def status(self) -> GroupStatus:
        return self.frontend.replica.status()

    @cached_property
    def _machine_sections(self) -> Mapping[str, dict[str, str]]:
        return self.frontend.replica.machine_info.info_sections()

    def of_machine(self, section: str) -> dict[str, str]:
        """The fields that the state machine adds to a section."""
        return self._machine_sections.get(section, {})

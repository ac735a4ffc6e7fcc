"""How long operations report their progress. The command line has the `Reporter` that prints."""

from collections.abc import Callable
from contextlib import AbstractContextManager
from typing import Protocol


class Reporter(Protocol):
    def heading(self, text: str) -> None: ...

    def note(self, text: str) -> None: ...

    def warn(self, text: str) -> None: ...

    def activity(self, what: str) -> AbstractContextManager[object]:
        """Surrounds work of unknown length."""

    def progress(
        self, what: str, total: int, *, in_bytes: bool = True
    ) -> AbstractContextManager[Callable[[int], object]]:
        """Yields the function that counts finished work."""

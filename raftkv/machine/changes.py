"""The optional interface for invalidations and keyspace notifications (`StateMachine.changes_part`)."""

from collections.abc import Callable, Container
from typing import ClassVar, Final

from raftkv.errors import Unsupported

__all__ = ["Changes"]

NOTIFICATIONS_SETTING: Final = "redis.notify_keyspace_events"
"""The shared setting from which the front end takes the `flags` of `Changes.report_events`."""


class EveryKey:
    """Contains every key. With it, a machine reports all changes."""

    def __contains__(self, key: object) -> bool:
        return True


EVERY_KEY: Final = EveryKey()


class Changes:
    """Reports the changes of keys to the clients of this member. Its own state is not replicated."""

    reports_changes: ClassVar[bool] = False
    """Whether `report_changes` works. Clients can then use CLIENT TRACKING."""

    knows_origins_since: ClassVar[int | None] = None
    """From this version on, the machine executes the internal command ONBEHALF. None: never. Clients cannot use
    CLIENT TRACKING with NOLOOP before."""

    def report_changes(self, keys: Container[bytes] | None) -> None:
        """Call `Context.note_change` for each change of these keys from now on. None: for no key.

        These keys are cached by this member's clients, so they are not replicated and survive `restore`. The container
        may change at any time.
        """
        raise Unsupported("the machine does not tell which keys change")

    def report_events(self, flags: str, on_read: Callable[[bytes, bytes], None]) -> None:
        """Publish keyspace notifications (`Context.publish`) to this member's clients. `flags` has the format of
        `notify-keyspace-events`, and an empty string disables them.

        on_read: takes channel and message of an event that a read has caused.
        """
        return

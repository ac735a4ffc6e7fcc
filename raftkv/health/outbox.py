"""How full the outbox of durable effects is, and which limits would give it room."""

from typing import Final

import msgspec

from raftkv.wording import as_size

WARNING_SHARE: Final = 0.8
STAYS_FULL_S: Final = 10
"""Behind a slow receiver, each completed effect makes room for one write, while most writes are refused. The problem
would change its kind so often that it never raised an alert."""


class OutboxUsage(msgspec.Struct, frozen=True):
    """The size of the outbox, and its limits. full_age_s: the time since it was last at a limit. None: it never was."""

    count: int
    count_max: int
    size_bytes: int
    size_bytes_max: int
    full_age_s: int | None

    @property
    def is_full(self) -> bool:
        return self.full_age_s is not None and self.full_age_s < STAYS_FULL_S

    @property
    def described(self) -> str:
        size = f"{as_size(self.size_bytes)} of {as_size(self.size_bytes_max)}"
        return f"{self.count:,} of {self.count_max:,} effects, {size}"

    def higher_limits(self) -> dict[str, int]:
        """Return a new value for each limit that is nearly reached. Timers can fill the outbox far beyond it."""
        limits = (
            ("effects-outbox-max", self.count, self.count_max),
            ("effects-outbox-bytes-max", self.size_bytes, self.size_bytes_max),
        )
        return {name: 2 * max(used, limit) for name, used, limit in limits if used / limit >= WARNING_SHARE}

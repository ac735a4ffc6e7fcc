"""What to say about members that answer nobody, because they are running a long script."""

from collections.abc import Sequence
from typing import Final

from raftkv.client.running_script import RunningScript
from raftkv.wording import as_duration

_MANUAL: Final = "docs/operations/troubleshooting.md#long-scripts"
WAIT_FOR_SCRIPT: Final = f"Wait, because it ends by itself: see {_MANUAL}"


def described(scripts: Sequence[RunningScript], members: str) -> str:
    """Continue a sentence that begins with the name of the group. `scripts`: those of its `members`."""
    script = _newest(scripts)
    entry = f"entry {script.entry}, " if script.entry else ""
    return (
        f"has been running script {script.name} for {as_duration(script.running_ms)} at {members}, whose clients wait"
        f" ({entry}{script.steps_left:,} steps left)"
    )


def way_out(scripts: Sequence[RunningScript]) -> str:
    """A read has no entry to skip, and ends within seconds."""
    entry = _newest(scripts).entry
    if not entry:
        return WAIT_FOR_SCRIPT
    return (
        "Wait, because it ends by itself, and a restart would run it again. If it is endless, stop its client, and kill"
        f" all members of its shard with SIGKILL. Run `raftkv recover DIR --without-entry {entry}` for each data"
        " directory, and answer no. Only if none has finished the entry, repeat that with --yes, which drops all"
        f" commands of the entry. Then start the members: see {_MANUAL}"
    )


def _newest(scripts: Sequence[RunningScript]) -> RunningScript:
    """Members at an earlier entry are behind, so another member has finished their script."""
    return max(scripts, key=lambda script: (script.entry, script.running_ms))

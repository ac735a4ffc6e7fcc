"""The rewind: how the state returns to where it was before an entry, so that a command of that entry is undone
(`machine/undo.py`).

The newest snapshot is loaded, and the log after it is applied again. These entries are replayed silently: they
cause no reply, message, effect or statistics. So a rewind takes as long as a restart, and other commands pay nothing.

A rewind keeps no copy of the state, which would double the memory of all members at once. So until the next snapshot is
stored, each rewind repeats the same entries, in which it refuses the earlier undone commands at once. The cooldowns
keep such rewinds few (`undo_limits.py`).
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from itertools import islice
from typing import NamedTuple

from raftkv.errors import BrokenInvariant, Unsupported
from raftkv.machine.meter import Meter
from raftkv.machine.return_values import snapshot_slices
from raftkv.machine.undo import Undoing, Undone
from raftkv.replica.changes.chain import ChangeChain
from raftkv.replica.snapshots.slices import Slices, all_slices
from raftkv.replica.state import LoggedEntry, ReplicatedState
from raftkv.storage.interface import SnapshotMeta

EntriesAfter = Callable[[int], Iterator[LoggedEntry]]


class Snapshot(NamedTuple):
    meta: SnapshotMeta
    slices: Callable[[], Slices]


class Rewinder:
    """Provides `ReplicatedState.rewind`. Any code that applies a log creates one for its state, before the first entry.

    stored: returns the newest stored snapshot that the state has reached, if there is any.
    entries_after: yields the entries after an index again.
    before: called before each rewind.
    """

    def __init__(
        self,
        state: ReplicatedState,
        stored: Callable[[], Snapshot | None],
        entries_after: EntriesAfter,
        before: Callable[[], None] = lambda: None,
    ) -> None:
        self._state = state
        self._stored = stored
        self._entries_after = entries_after
        self._before = before
        self._first_options = state.system_machine.options.in_use
        self._first_state: Snapshot | None = None
        """The state before the first entry, until a snapshot is stored."""

        if isinstance(undoing := state.machine.inspection_part, Undoing):
            state.rewind = partial(self._rewind, undoing)
            if stored() is None:
                self._keep_first_state()

    def _keep_first_state(self) -> None:
        state = self._state
        try:
            slices = list(all_slices(state.system_machine.snapshot(), snapshot_slices(state.machine)))
        except Exception as error:  # a subclass's bug is reported when a snapshot is due
            if isinstance(error, Unsupported) and not state.applied:  # it takes none, on any member
                state.rewind = None
        else:
            self._first_state = Snapshot(state.meta(0, ""), slices.__iter__)

    def forget_until(self, index: int) -> None:
        """Forget the first state and the undos up to `index`. A snapshot with this entry is stored, so no rewind will
        pass them again."""
        self._first_state = None
        self._state.undone = {at: each for at, each in self._state.undone.items() if at > index}

    def _rewind(self, undoing: Undoing, undone: Undone) -> None:
        """Return to the state before the entry that is being applied. Raises StorageCorrupt, OSError and ReplayDiffers,
        as a restart would. The state is then unusable."""
        state, index = self._state, self._state.applied
        self._before()
        if (stored := self._stored()) is not None:
            self.forget_until(stored.meta.index)
        if (snapshot := stored or self._first_state) is None:
            raise BrokenInvariant(f"entry {index} has a command to undo, and the machine has made no snapshot")
        first = snapshot.meta.index
        # To the other members and to probes, a rewind is a part of the long script that has caused it.
        on_progress = partial(state.meter.on_script_progress, f"undo of {undone.subject}".encode(), index, 0)
        with _unnoticed(state, on_progress), undoing.rewinding(partial(self._restore, snapshot, on_progress)):
            for logged in islice(self._entries_after(first), index - 1 - first):
                state.replay(logged)
                on_progress()
        if state.applied != index - 1:
            raise BrokenInvariant(f"a rewind to entry {index - 1} has ended at {state.applied}")

    def _restore(self, snapshot: Snapshot, on_progress: Callable[[], None]) -> None:
        def slices() -> Slices:
            for each in snapshot.slices():
                on_progress()
                yield each

        # A snapshot may be older than the record of an option. See `machine_start.py`.
        self._state.system_machine.options.use(self._first_options, keeps_state=False)
        self._state.restore_slices(snapshot.meta, slices())


@contextmanager
def _unnoticed(state: ReplicatedState, on_progress: Callable[[], None]) -> Iterator[None]:
    """Keep what this member knows beside the replicated state, while entries are applied again."""
    system, meter, changes = state.system_machine, state.meter, state.changes
    kept = state.applied_bytes, system.settings_time_ms, system.is_marked
    meter.forget_running()
    silent = Meter()
    silent.on_script_progress = lambda _name, _entry, _steps_left: on_progress()
    state.use_meter(silent)
    state.changes = ChangeChain()
    state.changes.on_difference = changes.on_difference
    with system.hook.rewinding():
        yield
    changes.value, state.changes = state.changes.value, changes
    state.use_meter(meter)
    state.applied_bytes, system.settings_time_ms, system.is_marked = kept

"""What a program adds to the life of its member. ``raftkv-server`` keeps Redis's files in this way."""

from raftkv.datadir.redis_files.cleanup import clear_recorded_files
from raftkv.runtime.member import Member
from raftkv.runtime.peers.identity import MemberIdentity
from raftkv.runtime.saves.saves import DumpFile
from raftkv.server.last_snapshot import AtStop
from raftkv.storage.files import Files
from raftkv.storage.log_scan import LogReplay


class ProgramHooks:
    """The defaults are those of ``raftkv serve`` and of embedded members. An incarnation that waits for a cluster calls
    none: it has opened no data, so Redis's files may be the only copy."""

    dump_file: DumpFile | None = None
    at_stop: AtStop | None = None

    def check_log(self, identity: MemberIdentity, log: LogReplay) -> None:
        """Called in a thread, before any file is changed. Raise Fatal to refuse the data."""

    def before_serving(self, member: Member) -> None:
        """The member has opened its ports and its data, and has accepted no write yet. Raises StorageFailed."""
        clear_recorded_files(Files(), member.settings.node.data_dir, member.log)

    def on_tick(self, member: Member) -> None:
        """Called at each tick, and also just before the first client is accepted."""

    def check_stop(self) -> None:
        """The member has stopped as asked. Raise Fatal if the exit code must report a failure of `at_stop`."""

    def on_failed(self, error: Exception) -> None:
        """The process has logged this error, and is about to exit."""


NO_HOOKS = ProgramHooks()

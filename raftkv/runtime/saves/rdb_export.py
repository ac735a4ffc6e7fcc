"""Has a child process make an RDB file of the newest snapshot, so that clients need not wait."""

import json
import os
import subprocess
from contextlib import closing, suppress
from typing import Final

from raftkv.errors import NotDone
from raftkv.portable.interpreter import module_command
from raftkv.redis.rdb.exporting import TargetServer
from raftkv.redis.rdb.listpack import LengthForm
from raftkv.runtime.member import Member
from raftkv.storage.files import Files
from raftkv.storage.snapshot_format import SnapshotFile

PRIORITY: Final = 10
"""As ``nice -n 10``: the member goes first, but so does every other program."""

SEVERAL_GROUPS: Final = (
    "the cluster has several groups, and this member has the data of only one. For all data, use raftkv export"
)


class RdbExport:
    """One run of `cli/export_process.py`. It keeps the snapshot open, so pruning does not disturb it."""

    def __init__(
        self,
        member: Member,
        output: int,
        *,
        server: TargetServer = "redis",
        length_form: LengthForm | None = None,
        only_functions: bool = False,
        memory_bytes_max: int = 0,
        has_low_priority: bool = True,
    ) -> None:
        """`output`: the descriptor of an empty file. `memory_bytes_max`: 0 for no limit. Raises NotDone and OSError."""
        if member.replica.groups.are_several and not only_functions:
            raise NotDone(SEVERAL_GROUPS)
        options = {
            "member_pid": os.getpid(),
            "server": server,
            "length_form": length_form,
            "only_functions": only_functions,
            "memory_bytes_max": memory_bytes_max,
        }
        command = [*module_command("raftkv.cli.export_process"), json.dumps(options)]
        files = Files()
        with files.closing(files.open_read(_newest_snapshot(member))) as source:
            self._process = subprocess.Popen(command, stdin=source, stdout=output, stderr=subprocess.PIPE, bufsize=0)
        assert self._process.stderr is not None
        self._pipe, self._messages = self._process.stderr, b""
        os.set_blocking(self._pipe.fileno(), False)
        if has_low_priority:
            with suppress(OSError):
                os.setpriority(os.PRIO_PROCESS, self._process.pid, PRIORITY)

    @property
    def is_running(self) -> bool:
        """Whether the child still runs. Also empties the pipe, which would block the process if it were full."""
        is_running = self._process.poll() is None
        if not self._pipe.closed:
            self._messages += self._pipe.read() or b""
        return is_running

    def finish(self) -> list[str]:
        """Return the warnings of the process, once it is not running. Raises NotDone if it has failed."""
        lines, code = self._messages.decode(errors="replace").splitlines(), self._process.returncode
        if code < 0:
            raise NotDone(f"signal {-code} has ended the export's process. Check the free memory")
        if code:
            raise NotDone(lines[-1] if lines else f"the export's process has ended with code {code}")
        return lines

    def close(self) -> None:
        with self._process:
            self._process.kill()


def _newest_snapshot(member: Member) -> str:
    snapshots = member.replica.snapshots
    assert snapshots.newest is not None
    with closing(snapshots.open(snapshots.newest)) as reader:
        if not isinstance(reader, SnapshotFile):
            raise NotDone("this member keeps its snapshots in memory")
        return reader.path

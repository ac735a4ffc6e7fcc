"""Runs raftkv-server with a fault that the variable FAULT describes, as JSON.

kind: "kill" kills the server before a file operation. "full" lets it fail, and all later ones that need space.
at: the number of this operation. Those of the private member count, too.
only: a regular expression. Only the operations count whose name and arguments it finds.
after: the path of a file. Only the operations count that happen while it exists.
mounted: the path of a file that behaves like a mount point.
holds_saves: the path of a file. While it exists, a save waits before its rename.
holds_children: the path of a file. The child of a save only adds its process ID there, and waits.
memory_bytes, free_bytes: what the machine seems to have.
lacks: the path of a file. While it exists, the machine lacks what the file says: "memory" for a save, "disk" for a
    save, or "export", which is the space for the export of a stop.
has_small_disks: see `small_disks.py`.
pauses: once the private member runs, log its address, and wait for SIGUSR1.
at_second_batch: what the private member does when it gets its second batch of keys. "snapshot" begins a snapshot, which
    stays in progress until the member stops. "kill" kills the member, and "error" raises MemoryError. "quota" lets its
    writes fail from then on, although the disk has free space.
"""

import errno
import itertools
import json
import multiprocessing
import os
import re
import signal
from pathlib import Path
from unittest import mock

from tests.cli.redis_server.data import small_disks
from tests.support.waiting import wait_until

HAS_STRUCK = "the fault has struck"
NEED_SPACE = ("open", "mkdir", "rename", "link", "pwritev", "fdatasync")
OTHERS = ("unlink", "rmdir", "fsync", "ftruncate")


def install(
    kind="",
    at=0,
    only="",
    *,
    after="",
    mounted="",
    holds_saves="",
    holds_children="",
    memory_bytes=0,
    free_bytes=0,
    lacks="",
    has_small_disks=False,
    pauses=False,
    at_second_batch="",
):
    server, count = os.getpid(), multiprocessing.RawValue("i")

    def faulty(name, real):
        def call(*arguments, **options):
            text = " ".join([name, *(each for each in arguments if isinstance(each, str))])
            is_armed = not after or os.path.exists(after)
            if is_armed and (name != "open" or arguments[1] & os.O_CREAT) and re.search(only, text):
                count.value += 1
                if count.value >= at:
                    os.write(2, f"{HAS_STRUCK}: {text}\n".encode())
                    if kind == "full":
                        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
                    os.kill(server, signal.SIGKILL)
            return real(*arguments, **options)

        return call

    for name in {"kill": NEED_SPACE + OTHERS, "full": NEED_SPACE, "": ()}[kind]:
        setattr(os, name, faulty(name, getattr(os, name)))
    if memory_bytes:
        mock.patch("raftkv.portable.resources._limits_of", return_value=[memory_bytes]).start()
    if free_bytes:
        mock.patch("raftkv.storage.files.Files.free_and_total_bytes", return_value=(free_bytes, 1 << 30)).start()
    if lacks:
        cause_shortages(Path(lacks))
    if has_small_disks:
        small_disks.install()
    if pauses:
        pause_import()
    if at_second_batch:
        disturb_direct_keys(at_second_batch)
    if mounted:
        refuse_renames(mounted)
    if holds_children:
        command = ["sh", "-c", 'echo $$ >> "$0"; exec sleep 600', holds_children]
        mock.patch("raftkv.runtime.saves.rdb_export.module_command", return_value=command).start()
    if holds_saves:
        hold_saves(holds_saves)


def cause_shortages(path):
    from raftkv.cli.redis_server.data.dumps import Dumps
    from raftkv.import_export import exporting
    from raftkv.runtime.saves import saves
    from raftkv.storage.disk_space import DiskSpace

    def replace(owner, name, shortage, fake):
        def call(*arguments, **options):
            return fake() if path.exists() and path.read_text() == shortage else real(*arguments, **options)

        real = getattr(owner, name)
        setattr(owner, name, call)

    replace(saves, "available_bytes", "memory", lambda: 0)
    replace(Dumps, "_space", "disk", lambda: DiskSpace(free=0, reserve=1 << 20, total=1 << 30))
    replace(exporting, "export", "export", mock.Mock(side_effect=OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))))


def refuse_renames(path):
    def busy_rename(source, target):
        if path in (source, target):
            raise OSError(errno.EBUSY, os.strerror(errno.EBUSY), source)
        rename(source, target)

    rename, os.rename = os.rename, busy_rename
    mock.patch("raftkv.portable.disks._mount_id", lambda each: b"%d" % (each == path)).start()


def hold_saves(path):
    from raftkv.cli.redis_server.data.dumps import Dumps

    def held_publish(self, **options):
        print(json.dumps({"event": "held"}), flush=True)
        wait_until("the save may go on", lambda: not os.path.exists(path))
        publish(self, **options)

    publish, Dumps.publish = Dumps.publish, held_publish


def disturb_direct_keys(how):
    from raftkv.import_export.direct import StoreKeys
    from raftkv.replica.snapshots.manager import Snapshots
    from raftkv.replica.snapshots.taker import SnapshotTaker

    def remember(self, *arguments):
        made.append(self)
        init(self, *arguments)

    def disturbed_execute(self, keyspace):
        if next(batches) == 2:
            os.write(2, f"{HAS_STRUCK}\n".encode())
            if how == "kill":
                os.kill(os.getpid(), signal.SIGKILL)
            if how == "error":
                raise MemoryError
            if how == "quota":
                os.pwritev = mock.Mock(side_effect=OSError(errno.EDQUOT, os.strerror(errno.EDQUOT)))
                return execute(self, keyspace)
            [snapshots] = made
            snapshots.begin_at_once()
            for _ in range(8):  # it has listed the keys, and written some
                snapshots.taker.step()
            assert snapshots.taker.has_more
            has_more, take = SnapshotTaker.has_more.fget, snapshots.taker.in_flight
            SnapshotTaker.has_more = property(
                lambda taker: has_more(taker) and (taker.in_flight is not take or snapshots.replica_context.is_stopping)
            )
        return execute(self, keyspace)

    made, batches = [], itertools.count(1)
    init, Snapshots.__init__ = Snapshots.__init__, remember
    execute, StoreKeys.execute = StoreKeys.execute, disturbed_execute


def pause_import():
    from raftkv.cli.redis_server.data.first_import import FirstImport

    async def paused_load(self, content, member):
        [child] = multiprocessing.active_children()
        print(json.dumps({"event": "paused", "address": member.address, "pid": child.pid}), flush=True)
        signal.sigwait([signal.SIGUSR1])
        return await load(self, content, member)

    signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGUSR1])
    load, FirstImport._load = FirstImport._load, paused_load


if __name__ == "__main__":
    from raftkv.cli.redis_server.main import main

    install(**json.loads(os.environ["FAULT"]))
    main()

"""Lets a command work on the data directory of a member that runs. In a container, no member is ever stopped.

The command locks the file HOLD. A member that knows no leader looks for this lock. It then closes its files, waits
until the lock ends, and starts again from what it finds. A member that knows a leader never lets go.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import Final

from raftkv.errors import Unavailable
from raftkv.storage.directory import LOCK, DirectoryLock
from raftkv.storage.files import Files

FILE: Final = "HOLD"
LOOK_S: Final = 0.25
LOOKS_MAX: Final = 20


def is_held(files: Files, data_dir: str) -> bool:
    try:
        with files.closing(files.open_read(f"{data_dir}/{FILE}")) as fd:
            return not files.lock(fd)
    except OSError:
        return False


@contextmanager
def held(files: Files, data_dir: str, sleep: Callable[[float], None]) -> Iterator[None]:
    """Keep the member away from its directory while the body runs. Raises Unavailable if it does not let go."""
    files.make_directory(data_dir)
    path = f"{data_dir}/{FILE}"
    with files.closing(files.create(path)) as fd:
        files.give_to_owner(data_dir)
        _wait(lambda: _lock(files, fd, data_dir), sleep)
        try:
            _wait(lambda: _check_free(files, data_dir), sleep)
            yield
        finally:
            files.unlink(path)


def _wait(check: Callable[[], None], sleep: Callable[[float], None]) -> None:
    for _ in range(LOOKS_MAX):
        with suppress(Unavailable):
            return check()
        sleep(LOOK_S)
    return check()


def _lock(files: Files, fd: int, data_dir: str) -> None:
    if not files.lock(fd):
        raise Unavailable("settings", "node.data_dir", data_dir, "another command works on this directory")


def _check_free(files: Files, data_dir: str) -> None:
    try:
        if LOCK in files.list(data_dir):
            DirectoryLock(files, data_dir).release()
    except Unavailable as error:
        reason = f"{error.reason.partition('. What to do')[0]}, and this member knows a leader, or is busy"
        raise Unavailable(error.source, error.key, data_dir, f"{reason}. Nothing was changed") from None

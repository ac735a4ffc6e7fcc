"""Everything that differs between Linux and macOS. No other code asks which system it runs on.

Linux gets its own system calls. The fallback uses POSIX, and Apple's calls where POSIX has none. On Windows, only the
client library and the tools that ask a member work.

    polling.py       waiting for sockets, and waking a thread that waits
    sockets.py       TCP options, and the identity of a descriptor
    disks.py         syncing, preallocation, and the type of a file system
    resources.py     the clock, memory, CPUs and open files of this process
    children.py      processes that end with their parent
    command_line.py  hides passwords from the process list
    interpreter.py   the options of Python, and the command that starts it
    numpy_import.py  imports numpy if the CPU can run it
"""

import select
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from raftkv.errors import Unsupported

IS_LINUX: Final = sys.platform == "linux"
IS_MACOS: Final = sys.platform == "darwin"


def require_supported_system() -> None:
    """Raise Unsupported if no member can run on this system."""
    if not (IS_LINUX or IS_MACOS):
        raise Unsupported(
            f"this part of raftkv needs Linux or macOS, not {sys.platform}: run it in a container"
            " (see docs/getting-started/install.md) or on a machine with Linux"
        )


@contextmanager
def explaining_imports() -> Iterator[None]:
    """Windows lacks parts of Python that raftkv imports. Raise Unsupported then, in place of ImportError."""
    try:
        yield
    except ImportError as error:
        if error.name in sys.stdlib_module_names:
            require_supported_system()
        raise


def is_select_patched() -> bool:
    """Whether gevent or eventlet has removed the call with which trio waits."""
    return (IS_LINUX or IS_MACOS) and not hasattr(select, "epoll" if IS_LINUX else "kqueue")

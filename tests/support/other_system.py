"""Run Python code as if on macOS or Windows, by hiding the names that only Linux has::

python -m tests.support.other_system darwin|win32 CODE [ARGUMENT...]
"""

from __future__ import annotations

import importlib
import sys
from types import ModuleType

LIBRARIES = (
    "asyncio",
    "ctypes",
    "rich.console",
    "ssl",
    "subprocess",
    "trio",
    "typer",
    "urllib.request",
    "uuid",
    "zoneinfo",
)
"""These are imported first, because they would look for the real functions of the other system."""

ONLY_LINUX = {
    "os": ("eventfd", "EFD_", "timerfd", "fdatasync", "posix_fa", "POSIX_FADV", "sched_getaffinity", "RWF_"),
    "select": ("epoll", "EPOLL"),
    "socket": ("TCP_KEEPIDLE", "TCP_USER_TIMEOUT"),
    "time": ("CLOCK_BOOTTIME",),
}
"""Module -> how the names begin."""

NOT_WINDOWS = {"signal": ("SIGHUP",), "time": ("clock_gettime",)}
MODULES_NOT_WINDOWS = ("fcntl", "resource", "termios", "pwd", "grp")


def hide(names: dict[str, tuple[str, ...]]) -> None:
    for name, beginnings in names.items():
        everything = vars(importlib.import_module(name))
        copy = sys.modules[name] = ModuleType(name)  # the libraries keep the whole module
        vars(copy).update({each: value for each, value in everything.items() if not each.startswith(beginnings)})


if __name__ == "__main__":
    for library in LIBRARIES:
        importlib.import_module(library)
    sys.platform, code = sys.argv.pop(1), sys.argv.pop(1)
    hide(ONLY_LINUX)
    if sys.platform == "win32":
        hide(NOT_WINDOWS)
        sys.modules.update(dict.fromkeys(MODULES_NOT_WINDOWS))
    exec(code, {})

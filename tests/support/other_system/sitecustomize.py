"""Shows raftkv the system in TEST_SYSTEM. Python runs this file at its start if its folder is in PYTHONPATH.

The modules of raftkv get stand-ins for those of the standard library. Linux's names, C functions, clock ids, TCP
options, /proc and /sys are missing, and Apple's calls are translated. Libraries and tests keep the real modules, so
trio and `selectors` still wait with epoll. Neither kqueue nor Apple's TCP stack is imitated.
"""

import builtins
import ctypes
import errno
import fcntl
import os
import resource
import select
import socket
import stat
import struct
import sys
import time
from types import SimpleNamespace

SYSTEM = os.environ["TEST_SYSTEM"]

F_FULLFSYNC = 51
OPEN_MAX = 10_240
CLOCKS = {0: 0, 4: 7, 6: 7, 8: 1}
TCP_OPTIONS = {1: socket.TCP_NODELAY, 0x10: socket.TCP_KEEPIDLE, 0x101: socket.TCP_KEEPINTVL, 0x102: socket.TCP_KEEPCNT}
"""Apple's number -> Linux's."""

real_import = builtins.__import__
real_setsockopt = socket.socket.setsockopt


def stand_in(real, hidden="", **replaced):
    """`hidden`: how the missing names begin."""
    prefixes = tuple(hidden.split())

    class StandIn:
        def __getattr__(self, name):
            if name.startswith(prefixes):
                raise AttributeError(f"{SYSTEM} has no {name}")
            return replaced[name] if name in replaced else getattr(real, name)

        def __setattr__(self, name, value):
            setattr(real, name, value)

    return StandIn()


def failure(number):
    return OSError(number, os.strerror(number))


def package_of(variables):
    return variables.get("__name__", "").partition(".")[0]


def is_called_by_raftkv():
    frame = sys._getframe(2)
    while frame.f_back and package_of(frame.f_globals) in ("trio", "pathlib"):
        frame = frame.f_back
    return package_of(frame.f_globals) == "raftkv"


# ---- Apple's calls


def clock_gettime_ns(clock):
    if clock not in CLOCKS:
        raise failure(errno.EINVAL)
    return time.clock_gettime_ns(CLOCKS[clock])


def setsockopt(sock, level, option, *value):
    if level == socket.IPPROTO_TCP and is_called_by_raftkv():
        if option not in TCP_OPTIONS:
            raise failure(errno.ENOPROTOOPT)
        option = TCP_OPTIONS[option]
    real_setsockopt(sock, level, option, *value)


def file_control(fd, command):
    if command != F_FULLFSYNC:
        raise failure(errno.EINVAL)
    os.fsync(fd)


def pwritev(fd, buffers, offset, flags=0):
    if flags:
        raise failure(errno.EINVAL)
    return os.pwritev(fd, buffers, offset)


def fstat(fd):
    """Sockets have no inode and no device."""
    status = os.fstat(fd)
    return os.stat_result((status.st_mode, 0, 0, *status[3:])) if stat.S_ISSOCK(status.st_mode) else status


def getrusage(who):
    usage = resource.getrusage(who)
    return resource.struct_rusage((*usage[:2], usage.ru_maxrss * 1024, *usage[3:]))


def setrlimit(kind, limits):
    if kind == resource.RLIMIT_NOFILE and limits[0] > OPEN_MAX:
        raise ValueError("current limit exceeds maximum limit")
    resource.setrlimit(kind, limits)


def proc_pidinfo(pid, flavor, argument, buffer, size):
    assert (flavor, size) == (4, 96)
    with open(f"/proc/{pid}/statm", "rb") as statm:
        sizes = [int(pages) * resource.getpagesize() for pages in statm.read().split()[:2]]
    struct.pack_into("2Q", buffer, 0, *sizes)
    return size


def load_libc(name, **options):
    return SimpleNamespace(proc_pidinfo=proc_pidinfo, getsockname=ctypes.CDLL(name).getsockname)


class Poll:
    """Reports POLLHUP as soon as the other end has closed its sending side."""

    def __init__(self):
        self._poll = select.poll()

    def register(self, fd, mask):
        self._poll.register(fd, mask | select.POLLRDHUP)

    def poll(self, timeout_ms):
        ended = select.POLLIN | select.POLLHUP
        return [(fd, ended if mask & select.POLLRDHUP else mask) for fd, mask in self._poll.poll(timeout_ms)]


# ---- what raftkv sees

MODULES = {
    "ctypes": stand_in(ctypes, "cdll", CDLL=load_libc),
    "fcntl": stand_in(fcntl, "ioctl", fcntl=file_control, F_FULLFSYNC=F_FULLFSYNC),
    "os": stand_in(
        os,
        "eventfd EFD_ timerfd memfd pidfd pipe2 fdatasync posix_fa POSIX_FADV sched_ RWF_ O_TMPFILE",
        fstat=fstat,
        pwritev=pwritev,
    ),
    "resource": stand_in(resource, "prlimit RUSAGE_THREAD", getrusage=getrusage, setrlimit=setrlimit),
    "select": stand_in(select, "epoll EPOLL POLLRDHUP", poll=Poll, kqueue=None),
    "socket": stand_in(
        socket, "TCP_KEEPIDLE TCP_USER_TIMEOUT MSG_MORE", TCP_KEEPALIVE=0x10, TCP_KEEPINTVL=0x101, TCP_KEEPCNT=0x102
    ),
    "sys": stand_in(sys, platform=SYSTEM),
    "time": stand_in(time, "CLOCK_BOOTTIME", clock_gettime_ns=clock_gettime_ns, CLOCK_MONOTONIC=6),
}
if SYSTEM == "win32":
    MODULES |= dict.fromkeys(("fcntl", "resource", "termios", "pwd", "grp"))
    MODULES["ctypes"] = stand_in(ctypes, "cdll CDLL")
    MODULES["os"] = stand_in(MODULES["os"], "fork register_at_fork")
    MODULES["select"] = stand_in(select, "epoll EPOLL poll POLL")
    MODULES["signal"] = stand_in(real_import("signal"), "SIGHUP")
    MODULES["time"] = stand_in(time, "clock_gettime CLOCK_")


def import_module(name, *arguments, **options):
    if name not in MODULES or package_of(sys._getframe(1).f_globals) != "raftkv":
        return real_import(name, *arguments, **options)
    if MODULES[name] is None:
        raise ModuleNotFoundError(name=name)
    return MODULES[name]


def hide_files(event, arguments):
    if event == "open" and str(arguments[0]).startswith(("/proc/", "/sys/")) and is_called_by_raftkv():
        raise failure(errno.ENOENT)


assert "raftkv" not in sys.modules
builtins.__import__ = import_module
socket.socket.setsockopt = setsockopt
sys.addaudithook(hide_files)

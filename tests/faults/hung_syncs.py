"""Members whose syncs are slow, or hang while a file exists. It also works with the code of a release."""

from pathlib import Path

from tests.integration.cluster import Member

SLOW_SYNC_MS = 140

_PROGRAM = """
import os, runpy, threading, time

def hanging(call):
    def wait_and_call(*arguments):
        if os.path.exists(%r):
            threading.Event().wait()
        time.sleep(%r if os.path.exists(%r) else %r)
        return call(*arguments)
    return wait_and_call

os.pwritev, os.fdatasync = hanging(os.pwritev), hanging(os.fdatasync)
runpy.run_module("raftkv", run_name="__main__")
"""


def switch_of(member: Member) -> Path:
    return member.directory / "syncs-hang"


def slow_switch_of(member: Member) -> Path:
    return member.directory / "syncs-are-slow"


def make_hangable(member: Member, sync_ms: int = 0) -> None:
    slow = SLOW_SYNC_MS / 1000, str(slow_switch_of(member))
    member._argv[1:3] = ["-c", _PROGRAM % (str(switch_of(member)), *slow, sync_ms / 1000)]

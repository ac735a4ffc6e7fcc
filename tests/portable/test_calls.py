"""The calls that differ between systems. These tests run on every system."""

import errno
import mmap
import os
import socket
from types import SimpleNamespace

import pytest

from raftkv.portable import disks, resources, sockets


def failing_with(number):
    def call(*_):
        if number:
            raise OSError(number, os.strerror(number))

    return call


def fsyncs_after_full_sync(monkeypatch, number):
    synced = []
    monkeypatch.setattr(disks, "IS_LINUX", False)
    monkeypatch.setattr(disks, "fcntl", SimpleNamespace(F_FULLFSYNC=51, fcntl=failing_with(number)))
    monkeypatch.setattr(disks, "os", SimpleNamespace(fsync=synced.append))
    disks.sync_data(-1)
    return len(synced)


@pytest.mark.parametrize(("number", "count"), [(0, 0), (errno.ENOTSUP, 1), (errno.ENOTTY, 1), (errno.EINVAL, 1)])
def test_fsync_only_replaces_an_unsupported_full_sync(monkeypatch, number, count):
    assert fsyncs_after_full_sync(monkeypatch, number) == count


@pytest.mark.parametrize("number", [errno.EIO, errno.ENOSPC])
def test_a_failed_full_sync_is_raised(monkeypatch, number):
    with pytest.raises(OSError, match=os.strerror(number)):
        fsyncs_after_full_sync(monkeypatch, number)


def test_macos_may_refuse_options_only_for_a_reset_connection(monkeypatch):
    monkeypatch.setattr(sockets, "IS_MACOS", True)
    sockets.set_keepalive(SimpleNamespace(setsockopt=failing_with(errno.EINVAL)), 3, 1)
    with pytest.raises(OSError, match=os.strerror(errno.ENOPROTOOPT)):
        sockets.set_no_delay(SimpleNamespace(setsockopt=failing_with(errno.ENOPROTOOPT)))


def test_sockets_have_different_identities():
    """Otherwise a forked child would lose a socket of the program that has reused one of raftkv's descriptors."""
    with socket.create_server(("127.0.0.1", 0)) as first, socket.create_server(("127.0.0.1", 0)) as second:
        identity = sockets.identity_of(first.fileno())
        assert identity == sockets.identity_of(first.fileno()) != sockets.identity_of(second.fileno())


def test_resident_memory_falls_and_its_peak_stays():
    size = 32 << 20
    with mmap.mmap(-1, size) as pages:
        for offset in range(0, size, resources.PAGE_BYTES):
            pages[offset] = 1
        high = resources.resident_bytes()
    assert resources.resident_bytes() < high - size // 2
    assert high // 2 < resources.peak_resident_bytes() < high * 200

"""What a member says about its disk: a warning long before the disk is full, and each change once."""

from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest

from raftkv.settings import StorageSettings
from raftkv.storage.disk_space import DiskSpace, measure
from raftkv.storage.files import Files
from tests.support.cluster import Cluster


class NotingLog:
    """Takes the place of a structlog logger and keeps the names of the events."""

    def __init__(self) -> None:
        self.events: list[str] = []

    def warning(self, event: str, **_: Any) -> None:
        self.events.append(event)

    error = warning


def test_a_disk_that_fills_up_is_reported_before_it_is_full(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    """The reserve is 10 here. The warning comes when three reserves are left."""
    watch, log = cluster.frontend.disk_watch, NotingLog()
    monkeypatch.setattr(watch, "_log", log)
    said = []
    for free in (100, 29, 20, 9, 9, 11, 13):
        watch._take(DiskSpace(free=free, reserve=10, total=1000))
        said.append((free, log.events.copy()))
        log.events.clear()
    assert said == [
        (100, []),
        (29, ["disk_filling_up"]),
        (20, []),
        (9, ["disk_full"]),
        (9, []),
        (11, []),
        (13, ["disk_has_room"]),
    ]


def test_a_quota_holds_without_a_reserve(tmp_path: Path) -> None:
    """Once, a member with storage.reserve_bytes = 0 ignored its quota."""
    (tmp_path / "file").write_text("more than the quota")
    assert measure(Files(), str(tmp_path), StorageSettings(quota_bytes=10, reserve_bytes=0)).is_low
    assert not measure(Files(), str(tmp_path), StorageSettings(reserve_bytes=0)).is_low


def test_a_disk_that_refuses_writes_is_full_whatever_it_says(
    cluster: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The quota of a user does not count in the free space of a disk."""
    watch, disk = cluster.frontend.disk_watch, SimpleNamespace(is_full=False)
    settings = SimpleNamespace(node=SimpleNamespace(data_dir=str(tmp_path)), storage=StorageSettings())
    monkeypatch.setattr(cluster.frontend, "settings", settings)
    assert not watch._look(disk).is_low
    disk.is_full = True
    assert watch._look(disk).is_low


async def test_failed_measurements_are_logged_once_and_repeated(cluster, monkeypatch):
    watch, log, space = cluster.frontend.disk_watch, NotingLog(), DiskSpace(free=100, reserve=10, total=1000)
    monkeypatch.setattr(watch, "_log", log)
    monkeypatch.setattr(watch, "_look", Mock(side_effect=[OSError, OSError, space, EOFError]))
    monkeypatch.setattr(watch, "_pause_s", lambda: 0)
    with pytest.raises(EOFError):
        await watch.run(None)
    assert (log.events, watch.found) == (["disk_not_measured"], space)

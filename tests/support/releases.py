"""Lists the releases, runs their code, and switches a member between a release and a held upgrade."""

import os
import pickle
import subprocess
import sys
from collections.abc import Iterable
from pathlib import Path
from typing import NamedTuple

import pytest

from tests.integration.cluster import RELEASE_PYTHON, Member


class Release(NamedTuple):
    commit: str
    machine_version: int
    data_format: int
    peer_protocol: int


RELEASES = {
    "0.1.0": Release("18050e3", 1, 0, 3),
    "0.2.0": Release("a23bdbbd", 10, 0, 7),
    "0.3.0": Release("74259c79", 11, 0, 8),
    "0.4.0": Release("46b5b564", 12, 0, 8),
    "0.5.0": Release("255a8354", 13, 0, 9),
    "0.6.0": Release("906ae97a", 14, 1, 10),
    "0.7.0": Release("1b0beb6d", 15, 2, 11),
    "0.8.0": Release("a7aabdea", 16, 3, 11),
    "0.9.0": Release("5546a5f1", 17, 4, 11),
    "0.10.0": Release("0ababbae", 17, 5, 11),
    "0.11.0": Release("f3971127", 17, 6, 11),
    "0.12.0": Release("40a59aa8", 17, 7, 11),
    "0.13.0": Release("2799788a", 18, 8, 11),
    "0.14.0": Release("f7e3f5bf", 18, 9, 11),
    "0.15.0": Release("b93c4fe5", 18, 10, 11),
    "0.16.0": Release("896bb3c3", 18, 11, 11),
    "0.17.0": Release("1e332aba", 19, 12, 12),
}
"""By version, oldest first. docs/operations/upgrades.md shows this table."""

LAST_RELEASE = list(RELEASES)[-1]


def releases_since(first: str, marks=(), unmarked=(LAST_RELEASE,)) -> list:
    """Return the versions from `first` on as pytest parameters. All but the `unmarked` ones get the `marks`."""
    versions = list(RELEASES)
    return [pytest.param(each, marks=() if each in unmarked else marks) for each in versions[versions.index(first) :]]


def data_of(release: str) -> Path:
    """Return the directory with the data that was recorded with this release."""
    return Path(__file__).parents[1] / "data" / RELEASES[release].commit


def use_release(member: Member, checkout: Path | None) -> None:
    """Takes effect at the next start. None: this checkout, with a hold."""
    member.checkout = checkout
    if checkout is None:
        member.env["RAFTKV_CLUSTER_UPGRADE"] = "manual"
    else:
        member.env.pop("RAFTKV_CLUSTER_UPGRADE", None)


def restart_all_with(members: Iterable[Member], checkout: Path | None, *, holds: bool = False) -> None:
    """The upgrade from a release before the last one: no member starts until all have stopped."""
    members = list(members)
    for member in members:
        member.kill()
    for member in members:
        use_release(member, checkout)
        if not holds:
            member.env.pop("RAFTKV_CLUSTER_UPGRADE", None)
        member.start()


def played_by(player, checkout, *arguments):
    """Run the module `player` with the raftkv of a checkout. Arguments and results are pickles."""
    played = subprocess.run(
        [RELEASE_PYTHON or sys.executable, "-P", player.__file__],
        input=pickle.dumps(arguments),
        stdout=subprocess.PIPE,
        env=os.environ | {"PYTHONPATH": str(checkout)},
        check=True,
    )
    package, results = pickle.loads(played.stdout)
    assert Path(package).is_relative_to(checkout)
    return results

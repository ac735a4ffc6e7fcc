"""Lets the members of a simulated `Cluster` pose as an earlier release, so that its data format stays in force."""

from contextlib import contextmanager
from unittest import mock

from msgspec.structs import replace

from raftkv.replica.settings import group_settings
from tests.support.releases import LAST_RELEASE, RELEASES


@contextmanager
def previous_format(release=LAST_RELEASE):
    """Applies to the members that start in this block."""
    data_format = RELEASES[release].data_format

    def posing(settings):
        return replace(group_settings(settings), data_format=data_format)

    with (
        mock.patch("tests.support.cluster.group_settings", posing),
        mock.patch("raftkv.replica.system.levels.MINIMUM_FORMAT", data_format),
    ):
        yield

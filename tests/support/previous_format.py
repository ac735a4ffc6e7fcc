"""Lets the members of a simulated `Cluster` pose as the previous release, so that its data format stays in force."""

from contextlib import contextmanager
from unittest import mock

from msgspec.structs import replace

from raftkv.replica.settings import group_settings
from raftkv.replica.system.formats import MINIMUM_FORMAT


@contextmanager
def previous_format():
    """Applies to the members that start in this block."""

    def posing(settings):
        return replace(group_settings(settings), data_format=MINIMUM_FORMAT)

    with mock.patch("tests.support.cluster.group_settings", posing):
        yield

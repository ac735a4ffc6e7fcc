"""A member never advertises a wildcard."""

import pytest

from raftkv import config
from raftkv.runtime.joining.advertising import advertised_address
from raftkv.settings import Settings

OPEN = {"client.protected_mode": "false"}


@pytest.mark.parametrize(
    ("host", "peer", "more", "needs_password", "advertised"),
    [
        ("10.0.0.2", "10.0.0.1", {}, True, "10.0.0.2:7001"),
        ("0.0.0.0", "10.0.0.1", {"client.advertise": "outside:1"}, False, "outside:1"),
        ("0.0.0.0", "10.0.0.1", {}, True, "10.0.0.1:7001"),
        ("0.0.0.0", "10.0.0.1", OPEN, False, "10.0.0.1:7001"),
        ("0.0.0.0", "10.0.0.1", {}, False, "127.0.0.1:7001"),
        ("0.0.0.0", "0.0.0.0", {}, True, "127.0.0.1:7001"),
        ("0.0.0.0", "[fd00::1]", {}, True, "127.0.0.1:7001"),
        ("0.0.0.0", "name", {"peer.host": "0.0.0.0"}, True, "name:7001"),
        ("0.0.0.0", "name", {"peer.host": "*"}, True, "name:7001"),
        ("0.0.0.0", "name", {"peer.host": "::"}, True, "127.0.0.1:7001"),
        ("::", "[fd00::1]", {}, True, "[fd00::1]:7001"),
        ("::", "127.0.0.1", {}, True, "[::1]:7001"),
        ("::", "[::]", {}, True, "[::1]:7001"),
        ("*", "[fd00::1]", {}, True, "[fd00::1]:7001"),
        ("*", "*", {}, True, "127.0.0.1:7001"),
    ],
)
def test_the_advertised_address(host, peer, more, needs_password, advertised):
    settings = config.overridden(Settings(), {"client.host": host, **more})
    assert advertised_address(settings, f"{peer}:8001", needs_password=needs_password) == advertised

"""What the tests keep of the developer's shell. `make test-desktop` checks that the rest does no harm."""

import os
from unittest.mock import patch
from urllib.request import getproxies_environment, proxy_bypass_environment

import pytest

from tests.support.shell import isolate


@pytest.mark.parametrize(
    ("variables", "proxied"),
    [
        ({}, ["index.example", "mirror.example"]),
        ({"no_proxy": "mirror.example"}, ["index.example"]),
        ({"NO_PROXY": "mirror.example"}, ["index.example"]),
        ({"no_proxy": "*"}, []),
    ],
)
def test_downloads_keep_their_route_and_loopback_bypasses_the_proxy(variables, proxied):
    with patch.dict(os.environ, variables, https_proxy="http://127.0.0.1:1", clear=True):
        isolate(os.environ)
        proxies = getproxies_environment()
    hosts = ["127.0.0.1", "localhost", "index.example", "mirror.example"]
    assert [host for host in hosts if "https" in proxies and not proxy_bypass_environment(host, proxies)] == proxied


def test_the_options_of_a_test_run_stay():
    options = {"RAFTKV_PURE", "TEST_KILLS"}
    settings = {"RAFTKV_LOG_LEVEL", "NO_COLOR", "AWS_REGION", "GITHUB_ACTIONS"}
    variables = dict.fromkeys(options | settings, "1")
    isolate(variables)
    assert variables.keys() & (options | settings) == options

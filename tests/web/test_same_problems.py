"""The dashboard gets the problems that `raftkv status` reports. `tests/dashboard_page.py` reads them on the page."""

import json
from contextlib import closing
from http.client import HTTPConnection

import pytest

from tests.support.scripted_cluster import SCRIPTED, health_by_status, scripted_cluster


def health_by_console(port: int) -> dict:
    with closing(HTTPConnection("127.0.0.1", port, timeout=60)) as connection:
        connection.request("POST", "/api/login", "{}")
        token = json.load(connection.getresponse())["token"]
        connection.request("GET", "/api/state", headers={"X-Raftkv-Token": token})
        return json.load(connection.getresponse())["health"]


@pytest.mark.long
@pytest.mark.parametrize("name", SCRIPTED)
def test_the_page_and_status_name_the_same_problems(name: str) -> None:
    with scripted_cluster(SCRIPTED[name]) as first:
        expected = health_by_status(first.port)
        assert [each["kind"] for each in expected["problems"]] == [SCRIPTED[name].kind]
        assert health_by_console(first.http_port) == expected

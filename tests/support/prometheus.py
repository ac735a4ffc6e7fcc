"""A real Prometheus with the configuration and the alerts of deploy/."""

import json
import re
import subprocess
import urllib.parse
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, Final

from tests.support.http_get import http_get
from tests.support.ports import free_ports
from tests.support.waiting import wait_until

DEPLOY: Final = Path(__file__).parents[2] / "deploy"

Query = Callable[[str], list[Any]]


@contextmanager
def prometheus(directory: Path, http_ports: Iterable[int], *, is_hasty: bool = False) -> Iterator[Query]:
    """Scrape these ports every two seconds. is_hasty: each alert fires as soon as its condition has held for 4 s."""
    [port] = free_ports(1)
    config = (DEPLOY / "prometheus" / "prometheus.yml").read_text().replace("10s", "2s")
    targets = json.dumps([f"127.0.0.1:{each}" for each in http_ports])
    (directory / "prometheus.yml").write_text(re.sub(r"targets: .+", f"targets: {targets}", config))
    alerts = (DEPLOY / "prometheus" / "alerts.yml").read_text()
    (directory / "alerts.yml").write_text(re.sub(r" for: \w+", " for: 4s", alerts) if is_hasty else alerts)

    def query(text: str) -> list[Any]:
        url = f"http://127.0.0.1:{port}/api/v1/query?{urllib.parse.urlencode({'query': text})}"
        return [each for each in json.loads(http_get(url, 20))["data"]["result"] if each["value"][1] != "NaN"]

    def has_scraped() -> bool:
        with suppress(OSError):
            return bool(query("up"))
        return False

    flags = [f"--config.file={directory}/prometheus.yml", f"--storage.tsdb.path={directory}/tsdb"]
    command = ["prometheus", *flags, f"--web.listen-address=127.0.0.1:{port}"]
    with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as process:
        try:
            wait_until("Prometheus has scraped", has_scraped, 60)
            yield query
        finally:
            process.terminate()

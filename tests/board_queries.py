"""``python -m tests.board_queries``: ask a real Prometheus everything that the Grafana board asks, and see that it has
answers.

Three members run for a minute, and Prometheus reads their metrics. Needs Prometheus and redis-benchmark.
"""

from __future__ import annotations

import json
import signal
import subprocess
import sys
import tempfile
import time
import urllib.parse
import urllib.request
from contextlib import ExitStack
from pathlib import Path
from typing import Any, Final

from tests.support.ports import free_ports
from tests.support.waiting import wait_until

DEPLOY: Final = Path(__file__).parents[1] / "deploy"
BASE_PORT: Final = 7861
MEASURED_S: Final = 40
MAY_BE_EMPTY: Final = frozenset({"limit", "age"})
"""Legends of queries without an answer on a cluster without a memory limit and without backups."""


def main() -> None:
    board = json.loads((DEPLOY / "grafana" / "raftkv.json").read_text())
    [port] = free_ports(1)
    with tempfile.TemporaryDirectory() as directory, ExitStack() as stack:
        config = (DEPLOY / "prometheus" / "prometheus.yml").read_text().replace("10s", "2s")
        for number in range(3):
            config = config.replace(f"127.0.0.1:{9001 + number}", f"127.0.0.1:{BASE_PORT + 2000 + number}")
        (Path(directory) / "prometheus.yml").write_text(config)
        (Path(directory) / "alerts.yml").write_text((DEPLOY / "prometheus" / "alerts.yml").read_text())
        data = ["--data", f"{directory}/data", "--base-port", str(BASE_PORT)]
        flags = [f"--config.file={directory}/prometheus.yml", f"--storage.tsdb.path={directory}/tsdb"]
        for command in (
            [sys.executable, "-m", "raftkv", "dev", *data],
            ["prometheus", *flags, f"--web.listen-address=127.0.0.1:{port}"],
        ):
            process = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
            stack.callback(process.wait)
            stack.callback(process.send_signal, signal.SIGTERM)
        wait_until("the cluster takes writes", lambda: _ask_member("set", "a", "1") == "OK", 60)
        load = ["-p", str(BASE_PORT), "-t", "set,get,lpush", "-n", "1000000000", "-c", "4", "-r", "1000", "-q"]
        benchmark = subprocess.Popen(["redis-benchmark", *load], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        stack.callback(benchmark.wait)
        stack.callback(benchmark.kill)
        for _ in range(MEASURED_S // 2):
            _ask_member("get", "a")
            _ask_member("nonsense")
            time.sleep(2)
        empty = [title for title, query in _queries(board) if not _ask(port, query)]
        firing = _ask(port, 'ALERTS{alertstate="firing"}')
    print("without an answer:", empty or "none")
    print("alerts:", [each["metric"]["alertname"] for each in firing] or "none")
    sys.exit(bool(empty or firing))


def _ask_member(*words: str) -> str:
    command = ["redis-cli", "-p", str(BASE_PORT), *words]
    return subprocess.run(command, capture_output=True, text=True, check=False).stdout.strip()


def _queries(board: Any) -> list[tuple[str, str]]:
    return [
        (f"{panel['title']}: {target['expr']}", target["expr"].replace("$job", "raftkv").replace("$group", ".*"))
        for panel in board["panels"]
        for target in panel["targets"]
        if target["legendFormat"] not in MAY_BE_EMPTY
    ]


def _ask(port: int, query: str) -> list[Any]:
    url = f"http://127.0.0.1:{port}/api/v1/query?{urllib.parse.urlencode({'query': query})}"
    with urllib.request.urlopen(url, timeout=20) as answer:
        found: list[Any] = json.load(answer)["data"]["result"]
    return [each for each in found if each["value"][1] != "NaN"]


if __name__ == "__main__":
    main()

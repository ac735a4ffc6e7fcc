"""``python -m tests.board_queries``: ask a real Prometheus everything that the Grafana board asks, and see that it has
answers.

Three members run for a minute, and Prometheus reads their metrics. Needs Prometheus and redis-benchmark.
"""

import json
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path
from typing import Any, Final

from tests.support.prometheus import DEPLOY, prometheus
from tests.support.waiting import wait_until

BASE_PORT: Final = 7861
MEASURED_S: Final = 40
MAY_BE_EMPTY: Final = frozenset({"limit", "age", "{{kind}} {{group}}"})
"""Legends of queries without an answer on a healthy cluster without a memory limit and without backups."""


def main() -> None:
    board = json.loads((DEPLOY / "grafana" / "raftkv.json").read_text())
    with tempfile.TemporaryDirectory() as directory, ExitStack() as stack:
        dev = [sys.executable, "-m", "raftkv", "dev", "--data", f"{directory}/data", "--base-port", str(BASE_PORT)]
        process = stack.enter_context(subprocess.Popen(dev, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL))
        stack.callback(process.terminate)
        wait_until("the cluster takes writes", lambda: _ask_member("set", "a", "1") == "OK", 60)
        ask = stack.enter_context(prometheus(Path(directory), range(BASE_PORT + 2000, BASE_PORT + 2003)))
        load = ["-p", str(BASE_PORT), "-t", "set,get,lpush", "-n", "1000000000", "-c", "4", "-r", "1000", "-q"]
        benchmark = subprocess.Popen(["redis-benchmark", *load], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        stack.callback(benchmark.wait)
        stack.callback(benchmark.kill)
        for _ in range(MEASURED_S // 2):
            _ask_member("get", "a")
            _ask_member("nonsense")
            time.sleep(2)
        empty = [title for title, query in _queries(board) if not ask(query)]
        firing = ask('ALERTS{alertstate="firing"}')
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


if __name__ == "__main__":
    main()

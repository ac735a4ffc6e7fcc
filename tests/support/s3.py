"""A real S3 server on this machine: MinIO. If it is not on PATH, micromamba installs it from conda-forge."""

import os
import re
import subprocess
from pathlib import Path

from tests.support.http_get import http_get
from tests.support.ports import free_ports
from tests.support.server_programs import minio_program
from tests.support.waiting import wait_until

KEY, SECRET = "tester", "secret-of-the-tester"


class S3Server:
    """It has the bucket `backups`. While it runs, this process has the variables that name it, and its keys. Without
    keys, the library would ask a cloud's metadata address."""

    def __init__(self, directory, host="127.0.0.1"):
        self._host = host
        self.directory, (self.port, self._console_port) = Path(directory), free_ports(2)
        self.files = self.directory / "backups"
        self.files.mkdir(parents=True)
        self.endpoint = f"http://{host}:{self.port}"

    def __enter__(self):
        self._before = {name: os.environ.pop(name) for name in list(os.environ) if name.startswith("AWS_")}
        os.environ.update(AWS_ACCESS_KEY_ID=KEY, AWS_SECRET_ACCESS_KEY=SECRET, AWS_ENDPOINT_URL=self.endpoint)
        self.start()
        return self

    def __exit__(self, *_):
        self.kill()
        for name in [name for name in os.environ if name.startswith("AWS_")]:
            del os.environ[name]
        os.environ.update(self._before)

    def start(self):
        settings = {"ROOT_USER": KEY, "ROOT_PASSWORD": SECRET, "UPDATE": "off", "BROWSER": "off"}
        settings |= {"PROMETHEUS_AUTH_TYPE": "public", "CI_CD": "on"}  # the last one allows the system's disk
        addresses = ("--address", f"{self._host}:{self.port}", "--console-address", f"127.0.0.1:{self._console_port}")
        self.process = subprocess.Popen(
            [
                minio_program(),
                "server",
                "--quiet",
                "--certs-dir",
                self.directory / ".certs",
                *addresses,
                self.directory,
            ],
            env={f"MINIO_{name}": value for name, value in settings.items()} | {"HOME": str(self.directory)},
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
        )
        wait_until("the S3 server answers", lambda: self._page("health/cluster") is not None, 120)

    def kill(self):
        self.process.kill()
        self.process.wait()

    def requests(self):
        """Return how many requests of each kind the server has answered. It renews these numbers every 10 s."""
        counts = re.findall(r'(?m)^minio_s3_requests_total\{api="(\w+)".*\} (\S+)', self._page("v2/metrics/node"))
        return {name: int(float(count)) for name, count in counts}

    def _page(self, path):
        try:
            return http_get(f"{self.endpoint}/minio/{path}", 10)
        except OSError:
            return None

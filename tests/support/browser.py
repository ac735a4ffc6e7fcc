"""A headless Chromium that shows one page, and does what the test says.

Chromium listens on a pair of pipes (`--remote-debugging-pipe`) for messages in JSON, each with a zero byte at its end.
So the tests need no driver and no library.
"""

import base64
import json
import os
import signal
import subprocess
import tempfile
from pathlib import Path
from typing import Any, Final, Self

from tests.support.waiting import wait_until

WAIT_S: Final = 30.0
FLAGS: Final = (
    *("--headless=new", "--disable-gpu", "--hide-scrollbars", "--remote-debugging-pipe"),
    *(("--no-sandbox",) if os.geteuid() == 0 else ()),  # otherwise it does not start as root
    # Without these, Chromium calls its maker's servers.
    *("--no-first-run", "--disable-background-networking", "--disable-component-update", "--disable-sync"),
    "--disable-quic",
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
)


class Browser:
    def __init__(self, url: str, width: int = 1280, height: int = 1000, *, is_dark: bool = False) -> None:
        self._directory = tempfile.TemporaryDirectory(ignore_cleanup_errors=True)
        to_browser, self._output = os.pipe()
        self._input, from_browser = os.pipe()
        connect = f'exec "$@" 3<&{to_browser} 4>&{from_browser}'
        flags = (*FLAGS, f"--user-data-dir={self._directory.name}", "about:blank")
        self._process = subprocess.Popen(
            ["bash", "-c", connect, "bash", "chromium", *flags],
            pass_fds=(to_browser, from_browser),
            stdin=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            start_new_session=True,
        )
        os.close(to_browser)
        os.close(from_browser)
        self._received = b""
        self._last_id = 0
        self._session: dict[str, str] = {}
        self.errors: list[str] = []
        """What the page has reported to the browser's console as an error."""

        pages = self.call("Target.getTargets")["targetInfos"]
        target = next(each["targetId"] for each in pages if each["type"] == "page")
        found = self.call("Target.attachToTarget", targetId=target, flatten=True)
        self._session = {"sessionId": found["sessionId"]}
        for domain in ("Page", "Runtime", "Log"):
            self.call(f"{domain}.enable")
        self.resize(width, height)
        self.choose_scheme("dark" if is_dark else "light")
        self.open(url)

    def open(self, url: str) -> None:
        self.call("Page.navigate", url=url)
        self.wait(f"document.readyState === 'complete' && location.href === {url!r}")

    def call(self, method: str, **params: Any) -> Any:
        """Send a message of the DevTools protocol, and return the answer."""
        self._last_id += 1
        message = {"id": self._last_id, "method": method, "params": params, **self._session}
        os.write(self._output, json.dumps(message).encode() + b"\0")
        while True:
            answer = self._receive()
            if answer.get("id") == self._last_id:
                assert "error" not in answer, answer["error"]
                return answer["result"]

    def _receive(self) -> dict[str, Any]:
        while b"\0" not in self._received:
            data = os.read(self._input, 1 << 20)
            assert data, "the browser has ended"
            self._received += data
        message, _, self._received = self._received.partition(b"\0")
        found: dict[str, Any] = json.loads(message)
        if found.get("method") == "Runtime.exceptionThrown":
            self.errors.append(str(found["params"]["exceptionDetails"]))
        elif found.get("method") == "Log.entryAdded" and found["params"]["entry"]["level"] == "error":
            self.errors.append(str(found["params"]["entry"]))
        return found

    def resize(self, width: int, height: int, *, is_phone: bool = False) -> None:
        metrics = {"width": width, "height": height, "deviceScaleFactor": 2 if is_phone else 1, "mobile": is_phone}
        self.call("Emulation.setDeviceMetricsOverride", **metrics)

    def choose_scheme(self, scheme: str) -> None:
        self.call("Emulation.setEmulatedMedia", features=[{"name": "prefers-color-scheme", "value": scheme}])

    def run(self, script: str) -> Any:
        """Return the value of a JavaScript expression."""
        found = self.call("Runtime.evaluate", expression=script, awaitPromise=True, returnByValue=True)
        assert "exceptionDetails" not in found, found
        return found["result"].get("value")

    def wait(self, script: str) -> Any:
        """Wait until a JavaScript expression is true, and return its value."""
        try:
            return wait_until(script, lambda: self.run(script), WAIT_S)
        except AssertionError as error:
            error.add_note(f"the page shows: {self.run('document.body.innerText')}")
            raise

    def save_picture(self, path: Path) -> None:
        """Save the whole page as a PNG file."""
        height = self.run("document.documentElement.scrollHeight")
        clip = {"x": 0, "y": 0, "width": self.run("innerWidth"), "height": height, "scale": 1}
        picture = self.call("Page.captureScreenshot", captureBeyondViewport=True, clip=clip)
        path.write_bytes(base64.b64decode(picture["data"]))

    def close(self) -> None:
        os.close(self._output)
        os.close(self._input)
        os.killpg(self._process.pid, signal.SIGKILL)
        self._process.wait()
        self._directory.cleanup()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

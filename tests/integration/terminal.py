"""Runs a program on a terminal of its own, because some programs show prompts, hints and progress only to a person.

Use `type` and `wait_shown` in turns. redis-cli throws away everything that was typed before its prompt appeared. So
always wait for the prompt first.
"""

import fcntl
import os
import pty
import re
import select
import struct
import subprocess
import termios
import time
from pathlib import Path
from typing import Self

ROWS, COLUMNS = 50, 200
"""redis-cli cuts hints at the right edge. If a terminal does not tell its width, redis-cli asks the terminal for it."""
_CONTROL = re.compile(r"\x1b\[[0-9;]*[A-Za-z]")
"""Matches colours and cursor movements. If a line is drawn again, its earlier text remains in the output."""


class Terminal:
    """`home`: an empty directory, where redis-cli keeps its history."""

    def __init__(self, home: Path, *argv: str) -> None:
        self._keyboard, screen = pty.openpty()
        fcntl.ioctl(screen, termios.TIOCSWINSZ, struct.pack("HHHH", ROWS, COLUMNS, 0, 0))
        env = {**os.environ, "TERM": "xterm", "HOME": str(home)}
        self._process = subprocess.Popen(
            argv, stdin=screen, stdout=screen, stderr=screen, env=env, start_new_session=True
        )
        os.close(screen)
        self._raw = b""

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._process.kill()
        self._process.wait()
        os.close(self._keyboard)

    def type(self, text: str) -> None:
        """Press keys, and forget what was shown before."""
        self._raw = b""
        os.write(self._keyboard, text.encode())

    def wait_shown(self, text: str, timeout_s: float = 15.0) -> str:
        """Wait until `text` appears. Returns everything that was shown since the last keys."""
        deadline = time.monotonic() + timeout_s
        while text not in (shown := _CONTROL.sub("", self._raw.decode(errors="replace"))):
            left_s = deadline - time.monotonic()
            if left_s <= 0 or not select.select([self._keyboard], [], [], left_s)[0]:
                raise AssertionError(f"waited {timeout_s} s in vain for {text!r}, shown is {shown!r}")
            self._raw += os.read(self._keyboard, 65536)
        return shown

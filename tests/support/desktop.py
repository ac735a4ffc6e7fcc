"""Runs a command with the variables of a typical desktop: ``python -m tests.support.desktop COMMAND...``.

CI runs `make test` this way, because its own environment is too bare to show that a test depends on the shell.
The proxy refuses all connections, so downloads must come first.
"""

import os
import socket
import subprocess
import sys
import tempfile

LOCALE = "en_US.UTF-8"


def run(command: list[str]) -> int:
    with tempfile.TemporaryDirectory(prefix="a b") as scratch, socket.socket() as closed:
        if subprocess.call(["localedef", "-i", "en_US", "-f", "UTF-8", f"{scratch}/{LOCALE}"]) != 0:
            sys.exit(f"error: cannot build the locale {LOCALE}. Install the package locales")
        closed.bind(("127.0.0.1", 0))
        proxy = f"http://127.0.0.1:{closed.getsockname()[1]}"
        variables = {
            "LANG": LOCALE,
            "LC_ALL": LOCALE,
            "LOCPATH": scratch,
            "http_proxy": proxy,
            "https_proxy": proxy,
            "RAFTKV_CLIENT_REQUIREPASS": "desktop",
            "REDISCLI_AUTH": "desktop",
            "FORCE_COLOR": "1",
            "COLUMNS": "60",
            "TMPDIR": scratch,
            "TZ": "IST-5:30",
        }
        return subprocess.call(command, env=os.environ | variables)


if __name__ == "__main__":
    sys.exit(run(sys.argv[1:]))

"""Keeps the settings of the developer's shell away from the tests and the processes that they start."""

from collections.abc import MutableMapping
from fnmatch import fnmatchcase

REMOVED = {
    "settings and credentials": "RAFTKV_* REDISCLI_* AWS_* DJANGO_* RQ_*",
    "the locale": "LANGUAGE LC_* LOCPATH PYTHONIOENCODING",
    "colors": "*_COLOR *_COLORS CLICOLOR* COLORTERM GITHUB_ACTIONS TTY_*",
    "the layout of output": "COLUMNS LINES TERMINAL_WIDTH TYPER_*",
}
KEPT = {"RAFTKV_PURE", "RAFTKV_REWRITE"}
"""These are options of a test run."""

LOOPBACK = "127.0.0.1,localhost,::1"


def isolate(variables: MutableMapping[str, str]) -> None:
    patterns = " ".join(REMOVED.values()).split()
    for name in variables.keys() - KEPT:
        if any(fnmatchcase(name, pattern) for pattern in patterns):
            del variables[name]
    variables.update(LANG="C.UTF-8", TERM="xterm")

    # The proxy stays, because some tests download packages. Python honors "*" only if it stands alone.
    exempt = variables.get("no_proxy") or variables.get("NO_PROXY")
    if exempt == "*":
        for name in [name for name in variables if name.lower().endswith("_proxy")]:
            del variables[name]
    variables["no_proxy"] = variables["NO_PROXY"] = f"{LOOPBACK},{exempt}" if exempt else LOOPBACK

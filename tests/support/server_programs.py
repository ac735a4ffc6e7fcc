"""Finds the program of a real server for `make differential AGAINST=...`, and installs it if necessary."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
from pathlib import Path
from typing import Final

NAMED: Final = {"redis8": ("redis-server", 8), "valkey": ("valkey-server", 9)}
"""Name -> the program, which is also its package in conda-forge, and its major version."""


def server_program(against: str, cache: Path) -> str:
    """Return the program for a name in NAMED, or for a path. Raises SystemExit with advice if there is none."""
    if against not in NAMED:
        if found := shutil.which(against):
            return found
        raise SystemExit(f"{against} is not a program. Give the path of a server, or one of: {', '.join(NAMED)}.")
    name, major = NAMED[against]
    prefix = cache / against
    installed = str(prefix / "bin" / name)
    for program in (shutil.which(name), shutil.which(installed)):
        if program is not None and _major_version(program) == major:
            return program
    if shutil.which("micromamba") is None:
        raise SystemExit(
            f"{name} {major} is not on PATH, and there is no micromamba to install it. Install one of them, or give "
            f"the path of the server: make differential AGAINST=/path/to/{name}"
        )
    _install(f"{name}={major}", prefix)
    return installed


def minio_program() -> str:
    """Return the S3 server."""
    return _installed("minio", "minio-server")


def helm_program() -> str:
    return _installed("helm", "kubernetes-helm=4")


def _installed(name: str, package: str) -> str:
    """Return a program on PATH, or one from conda-forge. Raises SystemExit with advice if there is none."""
    prefix = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache", "raftkv", name)
    if found := shutil.which(name) or shutil.which(prefix / "bin" / name):
        return str(found)
    if shutil.which("micromamba") is None:
        raise SystemExit(f"{name} is not on PATH, and there is no micromamba to install it. Install one of them.")
    _install(package, prefix)
    return str(prefix / "bin" / name)


def _install(package: str, prefix: Path) -> None:
    print(f"installing {package} from conda-forge into {prefix}", flush=True)
    create = ["micromamba", "create", "--yes", "--quiet", "--override-channels", "--channel", "conda-forge"]
    if subprocess.run([*create, "--prefix", prefix, package], check=False).returncode != 0:
        raise SystemExit(f"micromamba has not installed {package}. Install it, and put it on PATH.")


def _major_version(program: str) -> int | None:
    said = subprocess.run([program, "--version"], capture_output=True, text=True, check=False).stdout
    found = re.search(r" v=(\d+)\.", said)
    return int(found[1]) if found else None

"""Finds the program of a real server for `make differential AGAINST=...`, and installs it if necessary."""

import functools
import re
import shutil
import subprocess
from pathlib import Path
from typing import Final

from tests.support.package_sources import Unavailable, install_from_conda_forge
from tests.support.programs import provide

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
    print(f"installing {name} {major} from conda-forge into {prefix}", flush=True)
    try:
        install_from_conda_forge(f"{name}={major}", prefix)
    except Unavailable as error:
        raise SystemExit(f"Install {name} {major}, and put it on PATH: {error}") from error
    return installed


@functools.cache
def minio_program() -> str:
    """Return the S3 server."""
    provide("minio")
    return str(shutil.which("minio"))


@functools.cache
def helm_program() -> str:
    provide("helm")
    return str(shutil.which("helm"))


def _major_version(program: str) -> int | None:
    said = subprocess.run([program, "--version"], capture_output=True, text=True, check=False).stdout
    found = re.search(r" v=(\d+)\.", said)
    return int(found[1]) if found else None

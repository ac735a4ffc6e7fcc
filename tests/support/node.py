"""Scripts for Node.js, and the packages that they need."""

import shutil
import subprocess
from pathlib import Path

from tests.support.programs import provide


def install(scripts: Path, directory: Path) -> Path:
    """Copy `scripts` into `directory`, and install the packages there, in the versions of package-lock.json. The
    checkout may belong to another user."""
    provide("node")
    shutil.copytree(scripts, directory, ignore=shutil.ignore_patterns("node_modules"))
    command = ["npm", "ci", "--no-audit", "--no-fund", "--ignore-scripts", "--prefer-offline"]
    done = subprocess.run(command, cwd=directory, capture_output=True, text=True, timeout=600, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return directory

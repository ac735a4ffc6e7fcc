"""Coverage tools trace each line and read the clock, which must not count against user code."""

import subprocess
import sys
from pathlib import Path

import pytest


@pytest.mark.long
def test_the_table_passes_under_coverage(tmp_path):
    table = f"{Path(__file__).with_name('test_table.py')}::test_in_the_harness"
    coverage = ["coverage", "run", "--rcfile=/dev/null", "--branch", f"--data-file={tmp_path / 'data'}"]
    subprocess.run([sys.executable, "-m", *coverage, "-m", "pytest", "-p", "no:cacheprovider", table], check=True)

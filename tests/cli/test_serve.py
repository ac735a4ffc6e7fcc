"""``raftkv serve`` before the member runs."""

import subprocess
import sys

import pytest

STOPPED_DURING_AN_IMPORT = """
import os, signal
from raftkv.cli import serve

def load(*_):
    try:
        os.kill(os.getpid(), signal.SIGTERM)
        for _ in range(1000): pass
    except BaseException:
        pass
    print("goes on")

serve.load = load
serve.serve()
"""


@pytest.mark.slow
def test_a_signal_ends_the_start_even_if_some_code_ignores_all_exceptions() -> None:
    """Some modules do so while they are imported. The member then ran until somebody killed it."""
    ended = subprocess.run(
        [sys.executable, "-c", STOPPED_DURING_AN_IMPORT], capture_output=True, text=True, check=False
    )
    assert (ended.returncode, ended.stdout) == (0, "")

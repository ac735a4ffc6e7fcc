"""The objects of one test cost the next one nothing (`tests/support/garbage.py`)."""

import subprocess
import sys
from pathlib import Path

import pytest

TWO_TESTS = """
import gc, weakref

class Cycle:
    def __init__(self):
        self.me = self

kept = []

def test_leaves_objects():
    garbage = Cycle()
    kept.extend([Cycle(), weakref.ref(garbage)])
    gc.collect()  # the garbage reaches the oldest generation

def test_finds_none():
    survivor, garbage = kept
    assert garbage() is None
    assert not any(each is survivor for each in gc.get_objects())
"""


@pytest.mark.slow
def test_a_collection_visits_no_objects_of_an_earlier_test(tmp_path):
    (file := tmp_path / "test_two.py").write_text(TWO_TESTS, "utf-8")
    command = [sys.executable, "-m", "pytest", "--disable-plugin-autoload", "-p", "tests.support.garbage", file]
    done = subprocess.run(command, cwd=Path(__file__).parents[1], capture_output=True, text=True, timeout=120)
    assert "2 passed" in done.stdout, done.stdout + done.stderr

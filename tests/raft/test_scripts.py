"""Runs `scripts/*.txt` and compares their output with the output that is written in these files. `script.py` explains
the language.

``RAFTKV_REWRITE=1 pytest tests/raft/test_scripts.py`` writes the present output into the files. Use it only for a new
script, or after an intended change of behaviour. Then read the difference line by line, because each line is a claim
about the protocol, and explain in the commit why it has changed. A difference that you cannot explain is a bug.
"""

import os
from pathlib import Path

import pytest

from tests.raft.script import execute

SCRIPTS = sorted((Path(__file__).parent / "scripts").glob("*.txt"))


@pytest.mark.slow
@pytest.mark.parametrize("path", SCRIPTS, ids=[path.stem for path in SCRIPTS])
def test_script(path: Path) -> None:
    expected = path.read_text()
    printed = execute(expected)
    if os.environ.get("RAFTKV_REWRITE") == "1":
        path.write_text(printed)
    else:
        assert printed == expected


def test_there_are_scripts() -> None:
    assert len(SCRIPTS) >= 12


def test_wrong_output_is_noticed() -> None:
    script = "> new 3\n> campaign 1\n  1 is leader in term 7\n"
    assert execute(script) == "> new 3\n> campaign 1\n  1 is pre-candidate in term 0\n"

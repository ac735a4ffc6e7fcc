"""A pytest plugin that keeps `make test-standalone` working on machines that lack the external programs.

For each test of that target, scripts that fail hide those programs. So a missing mark is noticed on every machine.
"""

import os
import tempfile
from pathlib import Path

import pytest

from tests.support.programs import REQUIREMENTS

EXCLUDING_MARKS = {"long", "redis", "tools"}
NEEDED_FOR_INSTALLING = {"cc", "pip"}
SCRIPT = '#!/bin/sh\necho "a test that runs ${0##*/} needs the mark redis or tools" >&2\nexit 127\n'
SCRIPTS = pytest.StashKey[str]()


def pytest_configure(config):
    directory = tempfile.TemporaryDirectory()
    config.add_cleanup(directory.cleanup)
    config.stash[SCRIPTS] = directory.name
    for name in REQUIREMENTS.keys() - NEEDED_FOR_INSTALLING:
        for program in REQUIREMENTS[name].programs.split():
            script = Path(directory.name, program)
            script.write_text(SCRIPT, "utf-8")
            script.chmod(0o755)


def is_standalone(item):
    marks = {mark.name for mark in item.iter_markers()}
    return not marks & EXCLUDING_MARKS and not item.nodeid.startswith(("tests/applications/", "tests/containers/"))


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item):
    with pytest.MonkeyPatch.context() as patch:
        if is_standalone(item):
            patch.setenv("PATH", item.config.stash[SCRIPTS], prepend=os.pathsep)
        return (yield)

"""`help` and `dir` show the public names of the packages that import them on first use."""

import importlib
import pydoc
import re
import subprocess
import sys

import pytest

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("package", ["raftkv", "raftkv.testing"])
def test_dir_shows_the_public_names_and_imports_nothing(package):
    code = f"import sys, {package}; print(*dir({package})); print(*(m for m in sys.modules if m.startswith('raftkv')))"
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    names, modules = (set(line.split()) for line in done.stdout.splitlines())
    assert {name for name in names if not name.startswith("__")} - {"errors"} == set(
        importlib.import_module(package).__all__
    )
    assert modules == {"raftkv", package}


@pytest.mark.parametrize("package", ["raftkv", "raftkv.testing"])
def test_help_describes_the_public_names(package):
    module = importlib.import_module(package)
    described = re.findall(r"(?m)^    (?:class |async )?(\w+)(?:\(| = )", pydoc.plaintext.docmodule(module))
    assert set(module.__all__) <= set(described)

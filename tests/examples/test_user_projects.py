"""Examples and guides that come with tests run as a user's project would: outside the checkout and its pytest setup."""

import ast
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.edited_schemas import blocks_of
from tests.support.surface import PUBLIC_MODULES, public_names
from tests.test_architecture import imports

ROOT = Path(__file__).parents[2]


@pytest.mark.long
@pytest.mark.processes
def test_the_fastapi_service_and_the_testing_guide_pass_their_tests(tmp_path, monkeypatch):
    shutil.copytree(ROOT / "examples", tmp_path / "examples", ignore=shutil.ignore_patterns("__pycache__"))
    (tmp_path / "test_guide.py").write_text("\n".join(blocks_of("testing")), "utf-8")
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    line = [sys.executable, "-m", "pytest", f"--basetemp={tmp_path / 'temp'}", "examples/tickets", "test_guide.py"]
    ran = subprocess.run(line, cwd=tmp_path, capture_output=True, text=True, timeout=280)
    assert ran.returncode == 0, ran.stdout + ran.stderr


@pytest.mark.long
@pytest.mark.processes
def test_the_asyncio_guide_can_be_pasted(tmp_path):
    _, _, with_asyncio = blocks_of("embedding")
    line = [sys.executable, "-c", with_asyncio]
    ran = subprocess.run(line, cwd=tmp_path, capture_output=True, text=True, timeout=120)
    assert (ran.returncode, ran.stdout) == (0, "b'hello'\n"), ran.stderr


def test_examples_import_only_public_names():
    public = {*PUBLIC_MODULES, *map(".".join, public_names())}
    for path in (ROOT / "examples").rglob("*.py"):
        for _, name in imports(ast.parse(path.read_text("utf-8"))):
            if name.startswith("raftkv."):
                assert name in public, path

"""What `make run` and `make package` install, and what they say meanwhile. A script stands in for Python's pip."""

import os
import re
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

ROOT = Path(__file__).parents[1]

PYTHON = f"""#!/bin/sh
case "$1 $2" in
"-c import ensurepip") ;;
*_base_executable*) echo "$HOME/python" ;;
"-m venv") mkdir -p "$3/bin" && cp "$0" "$3/bin/python" && cp "$0" "$3/bin/pip" ;;
"-m build") for last; do :; done; touch "$last/raftkv-2.whl" ;;
"-m "*) echo "ran $*" >>"$CALLS"; echo "a warning of pip"; [ ! -e "$CALLS.fail" ] ;;
*) exec "{sys.executable}" "$@" ;;
esac
"""

NOT_ON_MACOS = {
    "builtins of bash 4": r"\b(mapfile|readarray|coproc|wait -n|(declare|local) -[Agn])\b|\[\[ -v ",
    "operators of bash 4": r"&>>|\|&|;;?&|\[-1\]|\$\{\w+(,|\^|@)",
    "syntax of make 3.82": r"\.ONESHELL|\.SHELLFLAGS|\$\(file |^\w+ *(!|::)=|^undefine |: private ",
    "GNU options": r"grep -\w*P|sed -i|readlink -f|stat -c|date -d",
}


def make(target: str, directory: Path, *more: str) -> tuple[list[str], list[str]]:
    """Returns the lines of the output, and the calls of pip."""
    python, calls = directory / "python", directory / "calls"
    python.write_text(PYTHON, "utf-8")
    python.chmod(0o755)
    calls.write_text("", "utf-8")
    places = [f"PYTHON={python}", f"VENV={directory}/venv", f"DIST={directory}", f"DATA={directory}/data"]
    env = {"PATH": os.environ["PATH"], "HOME": str(directory), "CALLS": str(calls), "BASH_COMPAT": "3.2"}
    done = subprocess.run(
        ["make", target, *places, *more], cwd=ROOT, env=env, capture_output=True, text=True, check=False
    )
    return done.stderr.splitlines(), [line for line in calls.read_text("utf-8").splitlines() if "pip install" in line]


@pytest.mark.slow
def test_run_names_each_step_and_installs_once(tmp_path: Path) -> None:
    (_, *steps, last), [libraries, _] = make("run", tmp_path)
    assert steps == ["  making a virtual environment", "  installing the libraries"]
    assert "raftkv" in last
    assert ("trio" in libraries, "pytest" in libraries) == (True, False)
    assert make("run", tmp_path) == ([], [])


@pytest.mark.slow
def test_a_step_that_fails_shows_its_output_and_is_repeated(tmp_path: Path) -> None:
    (tmp_path / "calls.fail").touch()
    lines, _ = make("run", tmp_path)
    assert lines[-3:-1] == ["a warning of pip", "error: this step failed: installing the libraries"]
    (tmp_path / "calls.fail").unlink()
    assert len(make("run", tmp_path)[1]) == 2


@pytest.mark.slow
def test_package_installs_only_its_tool_and_leaves_one_wheel(tmp_path: Path) -> None:
    (tmp_path / "raftkv-1.whl").touch()
    _, [install] = make("package", tmp_path)
    tools = [Requirement(each).name for each in install.partition("--constraint constraints.txt ")[2].split()]
    assert tools == ["hatchling", "cython", "packaging", "build"]
    assert [path.name for path in tmp_path.glob("*.whl")] == ["raftkv-2.whl"]


@pytest.mark.slow
def test_the_environment_of_a_running_cluster_is_extended_and_not_deleted(tmp_path: Path) -> None:
    make("run", tmp_path)
    (tmp_path / "venv/in-use").touch()
    _, [libraries, _] = make("env", tmp_path)
    assert "pytest" in libraries
    assert (tmp_path / "venv/in-use").exists()


@pytest.mark.slow
def test_an_outdated_environment_is_replaced_while_it_is_activated(tmp_path: Path) -> None:
    make("env", tmp_path)
    (tmp_path / "venv/.raftkv-dev").write_text("outdated", "utf-8")
    assert len(make("env", tmp_path, f"PYTHON={tmp_path}/venv/bin/python")[1]) == 2


def test_the_constraints_pin_every_package_and_name_no_index() -> None:
    lines = (ROOT / "constraints.txt").read_text("utf-8").splitlines()
    pins = [line for line in lines if not line.startswith("#")]
    assert all(re.fullmatch(r"[\w-]+==[\w.]+( ; .+)?", pin) for pin in pins)
    versions = {pin.name: str(pin.specifier).removeprefix("==") for pin in applicable(pins)}

    file = tomllib.loads((ROOT / "pyproject.toml").read_text("utf-8"))
    project = file["project"]
    groups = *project["optional-dependencies"].values(), *file["dependency-groups"].values()
    for group in file["build-system"]["requires"], project["dependencies"], *groups:
        for wanted in applicable(group):
            version = versions.get(canonicalize_name(wanted.name))
            assert version is not None, f"{wanted} is not pinned: run `make constraints`"
            assert version in wanted.specifier, f"{wanted} is pinned to {version}: run `make constraints`"


def applicable(lines: list[str]) -> list[Requirement]:
    return [each for each in map(Requirement, lines) if each.marker is None or each.marker.evaluate()]


@pytest.mark.parametrize("name", ["Makefile", ".ci/make-env", ".ci/run-each"])
@pytest.mark.parametrize("kind", NOT_ON_MACOS)
def test_run_uses_nothing_that_macos_lacks(name: str, kind: str) -> None:
    assert not re.search(NOT_ON_MACOS[kind], (ROOT / name).read_text("utf-8"), re.MULTILINE)


@pytest.mark.slow
@pytest.mark.parametrize(("target", "error"), [("push", "nothing was published"), ("check-tag", "must be v")])
def test_publishing_needs_a_registry_and_the_tag_of_the_version(target: str, error: str, tmp_path: Path) -> None:
    [said, _], _ = make(target, tmp_path)
    assert error in said

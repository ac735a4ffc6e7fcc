"""`make test` provides its programs, or says what to install. Scripts stand in for the package managers."""

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[1]
PROVIDE = (sys.executable, "-m", "tests.support.programs")
REDIS = ("redis-server", "redis-cli", "redis-benchmark", "redis-check-rdb")
MICROMAMBA = 'until [ "$1" = --prefix ]; do shift; done; cp -r "$HOME/conda" "$2"'

pytestmark = pytest.mark.slow


class Host:
    """A machine with make, Python and a few core utilities."""

    def __init__(self, home):
        self.home = home
        self.bin = home / "bin"
        self.launchers = home / ".cache/raftkv/programs/bin"
        self.bin.mkdir(parents=True)
        for name in ("make", "mkdir", "cp", "grep", "id", "getconf", "cksum", "chmod"):
            (self.bin / name).symlink_to(shutil.which(name))
        self.script("bin/python3", f'exec "{sys.executable}" "$@"')

    def script(self, name, text):
        path = self.home / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(f"#!/bin/sh\n{text}\n")
        path.chmod(0o755)

    def python(self, name, version):
        """A Python that claims this version, for `python -S -c CODE`."""
        claim = f"import sys; sys.version, sys.version_info = '{version} (main)', ({version.replace('.', ', ')})"
        self.script(name, f'exec "{sys.executable}" -S -c "{claim}; $3"')

    def redis(self, directory, version):
        for name in REDIS:
            self.script(f"{directory}/{name}", f'echo v={version} "$@"')

    def apt_has_redis(self, version):
        self.redis("deb/usr/bin", version)
        self.script("bin/apt-get", ': >"${2%/*}/archives/redis.deb"')
        self.script("bin/dpkg-deb", 'cp -r "$HOME/deb" "$3"')

    def run(self, *command):
        env = {"HOME": str(self.home), "PATH": str(self.bin)}
        return subprocess.run(command, cwd=ROOT, env=env, capture_output=True, text=True, check=False)


@pytest.fixture
def host(tmp_path):
    return Host(tmp_path / "a home")


def test_without_a_package_source_make_prints_one_command_that_provides_everything(host):
    host.script("bin/dnf", 'cp "$HOME/conda/bin/age" "$HOME/bin/cc"')
    host.script("bin/sudo", '"$@"')
    host.script("bin/curl", 'cp "$HOME/micromamba" "$3"')
    host.script("micromamba", MICROMAMBA)
    host.redis("conda/bin", "7.0.11")
    for name in ("promtool", "openssl", "age", "age-keygen"):
        host.script(f"conda/bin/{name}", "")

    *missing, command, alternative, of_make = host.run("make", "test").stderr.splitlines()
    assert all(name in "".join(missing) for name in ("C compiler", "Redis 7.0", "promtool"))
    assert "make test-standalone" in alternative
    assert "programs] Error" in of_make

    done = host.run("/bin/sh", "-c", command)
    assert (done.returncode, done.stderr) == (0, "")
    assert host.run(host.launchers / "redis-server").stdout == "v=7.0.11\n"


@pytest.mark.long
@pytest.mark.parametrize("target", [["quick", "ARGS=tests/raft"], ["test", "ARGS=tests/raft"], ["test-standalone"]])
def test_some_tests_run_although_programs_are_missing(host, target):
    host.script("bin/cc", "")
    done = host.run("make", "--old-file=env", "PYTEST=echo pytest", *target)
    assert done.stdout.splitlines()[-1].startswith("pytest")


def test_make_finds_a_suitable_python(host):
    def chosen(*variables):
        return host.run("make", "--dry-run", "run", *variables).stdout.partition(".ci/make-env ")[2]

    host.python("bin/python3", "3.14.8")
    host.python("of uv/python", "3.15.0")
    host.script("bin/uv", '[ "$1 $2" = "python find" ] && echo "$HOME/of uv/python"')
    assert chosen().startswith(f'"{host.home}/of uv/python"')
    host.python("bin/python3.16", "3.16.0")
    assert chosen().startswith('"python3.16"')
    host.python("bin/mine", "3.15.1")
    assert chosen("PYTHON=mine").startswith('"mine"')


@pytest.mark.parametrize(
    ("arguments", "problem"),
    [
        (["run"], "python3 is 3.11.2"),
        (["test"], "python3 is 3.11.2"),
        (["package", "PYTHON=mine"], "mine is 2.7.18"),
        (["run", "PYTHON=missing"], "missing does not run"),
    ],
)
def test_without_a_suitable_python_make_prints_the_remedy(host, arguments, problem):
    host.python("bin/python3", "3.11.2")
    host.python("bin/mine", "2.7.18")
    done = host.run("make", *arguments)
    [line] = done.stderr.splitlines()
    assert f"raftkv needs Python 3.15, and {problem}. Run: uv python install 3.15. Or name one: make PYTHON=" in line
    assert (done.returncode, done.stdout) == (2, "")
    assert host.run("make", "image", "DOCKER=echo", "VERSION=1", *arguments[1:]).returncode == 0


def test_a_test_without_a_mark_cannot_use_the_programs():
    assert "needs the mark" in subprocess.getoutput("redis-server --version")


def test_a_suitable_program_on_path_is_used(host):
    host.redis("bin", "7.0.15")
    assert host.run(*PROVIDE, "redis").returncode == 0
    assert not host.launchers.exists()


def test_a_program_is_downloaded_once_and_repaired_when_it_is_damaged(host):
    host.redis("bin", "6.2.0")
    host.apt_has_redis("7.0.15")
    assert "downloading redis" in host.run(*PROVIDE, "redis").stdout
    assert host.run(*PROVIDE, "redis").stdout == ""
    shutil.rmtree(host.launchers.parent / "redis/usr")
    assert host.run(*PROVIDE, "redis").returncode == 0
    assert host.run(host.launchers / "redis-cli", "a  b").stdout == "v=7.0.15 a  b\n"


@pytest.mark.long
def test_a_wrong_version_is_removed_and_conda_forge_is_tried(host):
    host.apt_has_redis("8.0.2")
    assert "another version" in host.run(*PROVIDE, "redis").stderr
    assert not list(host.launchers.iterdir())
    host.redis("conda/bin", "7.0.11")
    host.script("bin/micromamba", MICROMAMBA)
    assert host.run(*PROVIDE, "redis").returncode == 0
    assert host.run(host.launchers / "redis-server").stdout == "v=7.0.11\n"

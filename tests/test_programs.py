"""`make test` provides its programs, or says what to install. Scripts stand in for the package managers."""

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[1]
PROVIDE = (sys.executable, "-m", "tests.support.programs")
REDIS = ("redis-server", "redis-cli", "redis-benchmark", "redis-check-rdb")

pytestmark = pytest.mark.slow


class Host:
    """A machine with make and a few core utilities."""

    def __init__(self, home):
        self.home = home
        self.bin = home / "bin"
        self.launchers = home / ".cache/raftkv/programs/bin"
        self.bin.mkdir(parents=True)
        for name in ("make", "mkdir", "cp", "grep", "id", "nproc", "cksum"):
            (self.bin / name).symlink_to(shutil.which(name))

    def script(self, name, text):
        path = self.home / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(f"#!/bin/sh\n{text}\n")
        path.chmod(0o755)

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


def test_make_stops_with_one_line_if_there_is_no_package_source(host):
    done = host.run("make", "test", f"PYTHON={sys.executable}")
    advice, of_make = done.stderr.splitlines()
    assert advice.startswith("error: install")
    assert all(name in advice for name in ("C compiler", "Redis 7.0", "promtool"))
    assert "programs] Error" in of_make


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


def test_a_wrong_version_is_removed_and_conda_forge_is_tried(host):
    host.apt_has_redis("8.0.2")
    assert "another version" in host.run(*PROVIDE, "redis").stderr
    assert not list(host.launchers.iterdir())
    host.redis("conda/bin", "7.0.11")
    host.script("bin/micromamba", 'until [ "$1" = --prefix ]; do shift; done; cp -r "$HOME/conda" "$2"')
    assert host.run(*PROVIDE, "redis").returncode == 0
    assert host.run(host.launchers / "redis-server").stdout == "v=7.0.11\n"

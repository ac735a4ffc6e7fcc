"""Provides the external programs that the tests need: ``python -m tests.support.programs NAME...``.

A suitable program on PATH is used as it is. A missing one is unpacked into the cache, from the sources of apt or else
from conda-forge. It gets a launcher script in the cache's bin/, which the Makefile and conftest.py put on PATH.

This runs before the virtual environment exists, so it imports only the standard library.
"""

import fcntl
import os
import platform
import shlex
import shutil
import sys
import sysconfig
import tempfile
from pathlib import Path
from typing import NamedTuple

from tests.support.package_sources import Apt, Unavailable, install_from_conda_forge, run


class Requirement(NamedTuple):
    title: str
    programs: str
    check: str
    """A shell command that succeeds if the programs on PATH are suitable."""
    apt: str = ""
    debian_release: str = ""
    """The release that has the right version. By default, the machine's own."""
    conda: str = ""
    apt_launcher: str = 'exec "$root/usr/bin/{program}"'


PYTHON = shlex.quote(sys.executable)
PYTHON_NAME = f"python{sysconfig.get_python_version()}"
HEADERS = sysconfig.get_path("include")
HEADERS_PACKAGE = "" if Path(HEADERS, "Python.h").exists() else f"lib{PYTHON_NAME}-dev"

RUBY_PATHS = (
    'PATH="$root/usr/bin:$PATH"'
    ' RUBYLIB="$(find "$root"/usr/lib/ruby "$root"/usr/lib/*/ruby -maxdepth 2 -type d'
    " -regex '.*/ruby/\\(vendor_ruby\\|\\(vendor_ruby/\\)?[0-9.]+\\)' -printf %p: 2>/dev/null)\""
    ' GEM_PATH="$(printf %s: "$root"/usr/share/rubygems-integration/* "$root"/usr/lib/*/rubygems-integration/*'
    ' "$root"/usr/lib/ruby/gems/*)"'
)
"""Lets Debian's Ruby run outside of /usr."""

REQUIREMENTS = {
    "pip": Requirement(
        "pip or Python's venv module (python3-venv)",
        programs="pip",
        check="pip --help | grep -e '--python[^-]'",
        apt="python3-pip-whl",
        apt_launcher=f'exec {PYTHON} "$(echo "$root"/usr/share/python-wheels/pip-*.whl)/pip"',
    ),
    "cc": Requirement(
        "a C compiler and Python's headers (gcc, python3-dev)",
        programs="cc",
        check=f"echo '#include <Python.h>' | cc -fsyntax-only -I{shlex.quote(HEADERS)} -xc -",
        apt=f"gcc libc6-dev {HEADERS_PACKAGE}",
        apt_launcher=f'PATH="$root/usr/bin:$PATH" exec gcc --sysroot="$root" -idirafter =/usr/include/{PYTHON_NAME}',
    ),
    "redis": Requirement(
        "Redis 7.0 with its tools",  # tests compare replies and RDB files with this version, byte for byte
        programs="redis-server redis-cli redis-benchmark redis-check-rdb",
        check="redis-server --version | grep -F v=7.0.",
        apt="redis-server",
        debian_release="bookworm",
        conda="redis-server=7.0",
    ),
    "promtool": Requirement("promtool", "promtool", "promtool --version", apt="prometheus", conda="prometheus"),
    "openssl": Requirement("openssl", "openssl", "openssl version", apt="openssl", conda="openssl"),
    "age": Requirement("age", "age age-keygen", "age --version", apt="age", conda="age"),
    "node": Requirement(
        "Node.js 26+ with npm", "node npm", "node --version | grep -E '^v(2[6-9]|[3-9][0-9])'", conda="nodejs=26"
    ),
    "etcd": Requirement("etcd", "etcd", "etcd --version", apt="etcd-server", conda="etcd"),
    "helm": Requirement("helm", "helm", "helm version", conda="kubernetes-helm=4"),
    "minio": Requirement("minio", "minio", "minio --version", conda="minio-server"),
    "sidekiq": Requirement(
        "Sidekiq (ruby-sidekiq)",
        programs="sidekiq",
        check="sidekiq --version",
        apt="ruby-sidekiq",
        apt_launcher=f'{RUBY_PATHS} exec ruby "$root/usr/bin/sidekiq"',
    ),
    "actionlint": Requirement("actionlint", "actionlint", "actionlint --version", conda="actionlint"),
    "compose": Requirement("Docker Compose", "docker-compose", "docker-compose ls --help", conda="docker-compose"),
    "haproxy": Requirement(
        "HAProxy (your system's package haproxy)",
        "haproxy",
        "haproxy -v",
        apt="haproxy",
        apt_launcher='exec "$root/usr/sbin/haproxy"',
    ),
}

INSTALL_BUILD_TOOLS = {
    "dnf": "sudo dnf install gcc python3-devel python3-pip",
    "zypper": "sudo zypper install gcc python3-devel python3-pip",
    "pacman": "sudo pacman -S --needed gcc python-pip",
    "apk": "sudo apk add build-base python3-dev py3-pip",
    "apt-get": "sudo apt-get install gcc python3-dev python3-venv",
    "xcode-select": "xcode-select --install",
}
"""By package manager. These must match the machine's Python, so they cannot come from conda-forge."""


def directory() -> Path:
    if chosen_by_make := os.environ.get("TEST_PROGRAMS"):
        return Path(chosen_by_make)
    return Path(os.environ.get("XDG_CACHE_HOME") or os.path.expanduser("~/.cache"), "raftkv", "programs")


def put_on_path() -> None:
    launchers, path = str(directory() / "bin"), os.get_exec_path()
    if path[0] != launchers:
        os.environ["PATH"] = os.pathsep.join([launchers, *path])


def provide(*names: str) -> None:
    """Put these `REQUIREMENTS` on PATH. Raises SystemExit with all that is missing, and how to install it."""
    put_on_path()
    missing = [name for name in names if not _is_met(REQUIREMENTS[name])]
    if not missing:
        return
    (directory() / "bin").mkdir(parents=True, exist_ok=True)
    failures = {}
    with (directory() / "lock").open("w") as lock, tempfile.TemporaryDirectory() as scratch:
        fcntl.flock(lock, fcntl.LOCK_EX)
        apt = Apt(Path(scratch))
        for name in missing:
            try:
                _install(REQUIREMENTS[name], directory() / name, apt)
            except Unavailable as error:
                failures[REQUIREMENTS[name]] = str(error)
    if failures:
        raise SystemExit(_advice(failures))


def _advice(failures: dict[Requirement, str]) -> str:
    lines = ["error: these programs are missing, and could not be downloaded:"]
    lines += [f"  {requirement.title} ({reason})" for requirement, reason in failures.items()]
    steps = []
    manager = next(filter(shutil.which, INSTALL_BUILD_TOOLS), None)
    if manager and failures.keys() & {REQUIREMENTS["pip"], REQUIREMENTS["cc"]}:
        steps.append(INSTALL_BUILD_TOOLS[manager])
    if not shutil.which("micromamba") and any(requirement.conda for requirement in failures):
        steps += [_install_micromamba_command(), "make programs"]
    if steps:
        lines += ["To provide them, run:", "  " + " && ".join(steps)]
    else:
        lines.append("Install them on PATH, or try again.")
    lines.append("`make test-standalone` runs the tests that need only Python and a C compiler.")
    return "\n".join(lines)


def _install_micromamba_command() -> str:
    """It is only printed: the user decides whether to trust a source that the machine is not configured for."""
    system = "osx" if sys.platform == "darwin" else "linux"
    processor = platform.machine().removeprefix("x86_")
    url = f"https://github.com/mamba-org/micromamba-releases/releases/latest/download/micromamba-{system}-{processor}"
    program = shlex.quote(str(directory() / "bin" / "micromamba"))
    return f"curl -fL -o {program} {url} && chmod +x {program}"


def _is_met(requirement: Requirement) -> bool:
    try:
        run("/bin/sh", "-c", requirement.check)
    except Unavailable:
        return False
    return all(map(shutil.which, requirement.programs.split()))


def _install(requirement: Requirement, root: Path, apt: Apt) -> None:
    def from_apt() -> None:
        source = apt.for_release(requirement.debian_release) if requirement.debian_release else apt
        source.unpack(requirement.apt.split(), root)
        _write_launchers(requirement, root, f'LD_LIBRARY_PATH="$root/libraries" {requirement.apt_launcher}')

    def from_conda_forge() -> None:
        install_from_conda_forge(requirement.conda, root)
        _write_launchers(requirement, root, 'exec "$root/bin/{program}"')

    if _is_met(requirement):  # by the process that held the lock
        return
    print(f"  downloading {root.name} into {root.parent}", flush=True)
    reasons = []
    for packages, install in ((requirement.apt, from_apt), (requirement.conda, from_conda_forge)):
        if not packages:
            continue
        _remove(requirement, root)
        try:
            install()
        except Unavailable as error:
            reasons.append(str(error))
            continue
        if _is_met(requirement):
            return
        reasons.append(f"the package {packages} has another version or does not run")
    _remove(requirement, root)
    raise Unavailable("; ".join(reasons))


def _write_launchers(requirement: Requirement, root: Path, command: str) -> None:
    for program in requirement.programs.split():
        lines = ["#!/bin/sh", f"root={shlex.quote(str(root))}", command.replace("{program}", program) + ' "$@"\n']
        launcher = directory() / "bin" / program
        launcher.write_text("\n".join(lines), "utf-8")
        launcher.chmod(0o755)


def _remove(requirement: Requirement, root: Path) -> None:
    """A launcher that does not work would hide the program that the user installs."""
    for program in requirement.programs.split():
        (directory() / "bin" / program).unlink(missing_ok=True)
    shutil.rmtree(root, ignore_errors=True)


if __name__ == "__main__":
    try:
        provide(*sys.argv[1:])
    except KeyboardInterrupt:
        sys.exit(130)

"""Unpacks packages of Debian, Ubuntu or conda-forge into a directory. It needs no root, and changes no system file."""

import os
import subprocess
from contextlib import suppress
from pathlib import Path

DEBIAN_KEYRING = "/usr/share/keyrings/debian-archive-keyring.gpg"
APT_CONFIG = """
Dir::State::Lists "{directory}/lists";
Dir::State::status "/dev/null"; // nothing counts as installed, so all dependencies are downloaded
Dir::Cache "{directory}";
Debug::NoLocking "true";
Acquire::Languages "none";
Acquire::Retries "3";
#clear APT::Update::Pre-Invoke;
#clear APT::Update::Post-Invoke;
#clear APT::Update::Post-Invoke-Success;
"""


class Unavailable(Exception):
    """The message is one line that says why."""


def run(*command: str | Path) -> str:
    """Return the standard output. Raises Unavailable."""
    try:
        done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)
    except OSError as error:
        raise Unavailable(f"cannot run {command[0]}") from error
    if done.returncode != 0:
        last_line = done.stderr.strip().rpartition("\n")[2]
        raise Unavailable(f"{command[0]} failed: {last_line}")
    return done.stdout


def install_from_conda_forge(package: str, prefix: Path) -> None:
    channel = ["--override-channels", "--channel", "conda-forge"]
    run("micromamba", "create", "--yes", "--quiet", *channel, "--prefix", prefix, package)


class Apt:
    """apt-get with the sources of this machine. Its package lists and downloads are in a scratch directory."""

    def __init__(self, scratch: Path, *options: str) -> None:
        for name in ("lists", "archives"):
            (scratch / name / "partial").mkdir(parents=True, exist_ok=True)
        self._scratch = scratch
        self._options = options
        self._archives = scratch / "archives"
        self._config = scratch / "apt.conf"
        self._config.write_text(APT_CONFIG.format(directory=scratch), "utf-8")
        self._is_updated = False

    def for_release(self, codename: str) -> Apt:
        """Another release of Debian, from this machine's mirror. Returns `self` on other distributions."""
        self._update()
        mirrors = self._apt_get("indextargets", "--format", "$(REPO_URI)", "Label: Debian").split()
        if not mirrors:
            return self
        sources = self._scratch / f"{codename}.list"
        sources.write_text(f"deb [signed-by={DEBIAN_KEYRING}] {mirrors[0]} {codename} main\n", "utf-8")
        options = [f"Dir::Etc::SourceList={sources}", "Dir::Etc::SourceParts=/dev/null", "APT::Default-Release="]
        return Apt(self._scratch / codename, *(f"--option={each}" for each in options))

    def unpack(self, packages: list[str], root: Path) -> None:
        """Unpack the packages and their dependencies. Their programs need `root`/libraries in LD_LIBRARY_PATH."""
        self._update()
        self._apt_get("clean")
        self._apt_get("install", "--yes", "--download-only", "--no-install-recommends", *packages)
        for archive in self._archives.glob("*.deb"):
            run("dpkg-deb", "--extract", archive, root)
        _relocate_links(root)
        _link_missing_libraries(root)

    def _update(self) -> None:
        if not self._is_updated:
            with suppress(Unavailable):  # the sources that have answered may be enough
                self._apt_get("update")
            self._is_updated = True

    def _apt_get(self, *arguments: str) -> str:
        return run("apt-get", "--config-file", self._config, *self._options, *arguments)


def _relocate_links(root: Path) -> None:
    """Make `root` usable as the sysroot of a compiler."""
    links = [path for path in root.rglob("*") if path.is_symlink()]
    for link in links:
        target = Path(os.readlink(link))
        if target.is_absolute():
            link.unlink()
            link.symlink_to(root / target.relative_to("/"))
    for name in ("lib", "lib64"):
        if not os.path.lexists(root / name):  # distributions with a merged /usr
            (root / name).symlink_to(f"usr/{name}")


def _link_missing_libraries(root: Path) -> None:
    """The machine's own libraries take precedence, because libc must match the dynamic loader."""
    unpacked = [*root.glob("lib/*-linux-*/*.so*"), *root.glob("usr/lib/*-linux-*/*.so*")]
    missing = {path.name: path for path in unpacked if not Path("/", path.relative_to(root)).exists()}
    (root / "libraries").mkdir()
    for name, path in missing.items():
        (root / "libraries" / name).symlink_to(path)

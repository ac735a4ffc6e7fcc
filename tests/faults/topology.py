"""The shape of the cluster in a fault test, and the code that its members start with."""

import atexit
import enum
import shutil
import subprocess
import tempfile
import zipfile
from dataclasses import dataclass
from functools import cache
from io import BytesIO
from pathlib import Path

from tests.support.releases import RELEASES

ROOT = Path(__file__).parents[2]

PATIENT = ("--raft-no-leader-wait-ms", "60000", "--raft-request-timeout-ms", "60000")
"""On a busy machine, an election may take longer than commands wait by default."""


class InvalidRun(Exception):
    """The run cannot be made as it was asked for. No member was started."""


class Need(enum.Enum):
    NOTHING = ""
    REPLICAS = "--members 3 or more"
    SHARDS = "--shards 2 or more"
    RELEASE = "--release"
    ARCHIVE = "--archive"
    S3 = "--archive s3"


@dataclass(frozen=True)
class Topology:
    shards: int = 1
    members: int = 3
    """Of each shard."""

    is_split: bool = True
    """Whether database 0 starts evenly divided among the shards. Otherwise it starts in shard 1."""

    archive: str = ""
    """Where the cluster archives: "directory", or "s3" for an encrypted archive in a local S3 server."""

    release: str = ""
    """A commit or a checkout whose code the members start with."""

    sync_ms: int = 0
    """How much longer each sync takes."""

    trip_ms: float = 0
    """How much longer a round trip between the members of shard 1 takes."""

    flags: tuple[str, ...] = ()
    """For `raftkv serve`."""

    def require(self, need: Need, who: str) -> None:
        is_met = {
            Need.NOTHING: True,
            Need.REPLICAS: self.members >= 3,
            Need.SHARDS: self.shards >= 2,
            Need.RELEASE: bool(self.release),
            Need.ARCHIVE: bool(self.archive),
            Need.S3: self.archive == "s3",
        }
        if not is_met[need]:
            raise InvalidRun(f"{who} needs {need.value}")


@cache
def check_out(release: str) -> Path:
    """Return a directory with the package of this version, commit or checkout. Tests share it, so do not change it."""
    if Path(release, "raftkv").is_dir():
        return Path(release).resolve()
    commit = RELEASES[release].commit if release in RELEASES else release
    command = ["git", "-c", f"safe.directory={ROOT}", "archive", "--format=zip", commit, "raftkv"]
    try:
        packed = subprocess.run(command, cwd=ROOT, capture_output=True, check=True).stdout
    except FileNotFoundError:
        raise InvalidRun(f"install git, which is needed to unpack the release {release}") from None
    except subprocess.CalledProcessError as error:
        raise InvalidRun(
            f"the release {release} is not in this checkout's history ({error.stderr.decode().strip()})."
            " Use a full clone, or run `git fetch --unshallow`"
        ) from None
    directory = Path(tempfile.mkdtemp(prefix="raftkv-release-")).resolve()
    atexit.register(shutil.rmtree, directory)
    zipfile.ZipFile(BytesIO(packed)).extractall(directory)
    return directory

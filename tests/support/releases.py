"""Runs the code of releases, and switches a member between a release and a held upgrade."""

import os
import pickle
import subprocess
import sys
from pathlib import Path

from tests.integration.cluster import Member

LAST_RELEASE = "5546a5f1"
EARLIER_RELEASES = ["a23bdbbd", "74259c79", "46b5b564", "255a8354", "906ae97a", "1b0beb6d", "a7aabdea"]
"""Those that support a rolling upgrade."""


def use_release(member: Member, checkout: Path | None) -> None:
    """Takes effect at the next start. None: this checkout, with a hold. Releases up to 0.5.0 refuse that."""
    member.checkout = checkout
    if checkout is None:
        member.env["RAFTKV_CLUSTER_UPGRADE"] = "manual"
    else:
        member.env.pop("RAFTKV_CLUSTER_UPGRADE", None)


def played_by(player, checkout, *arguments):
    """Run the module `player` with the raftkv of a checkout. Arguments and results are pickles."""
    played = subprocess.run(
        [sys.executable, "-P", player.__file__],
        input=pickle.dumps(arguments),
        stdout=subprocess.PIPE,
        env=os.environ | {"PYTHONPATH": str(checkout)},
        check=True,
    )
    package, results = pickle.loads(played.stdout)
    assert Path(package).is_relative_to(checkout)
    return results

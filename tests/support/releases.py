"""Switches a member between a release and a held upgrade."""

from pathlib import Path

from tests.integration.cluster import Member

LAST_RELEASE = "1b0beb6d"
EARLIER_RELEASES = ["a23bdbbd", "74259c79", "46b5b564", "255a8354", "906ae97a"]
"""Those that support a rolling upgrade."""


def use_release(member: Member, checkout: Path | None) -> None:
    """Takes effect at the next start. None: this checkout, with a hold. Releases up to 0.5.0 refuse that."""
    member.checkout = checkout
    if checkout is None:
        member.env["RAFTKV_CLUSTER_UPGRADE"] = "manual"
    else:
        member.env.pop("RAFTKV_CLUSTER_UPGRADE", None)

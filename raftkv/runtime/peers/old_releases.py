"""The refusal of members that run a release before 0.17.0.

A new leader activates the minimum level at once (`replica/system/levels.py`), at which such members would exit. So they
get no link, and Raft sees a partition. This member keeps running, because a forgotten process must not stop a cluster.
"""

from typing import Final

from raftkv.runtime.peers.failures import LinkRefused

NEXT_STEP: Final = (
    "Take a backup with the old release, stop all members, and start all with the new one. Or return the new members to"
    " the old release, and upgrade to 0.17.0 first: see docs/operations/upgrades.md#from-an-earlier-release"
)


class OldRelease(LinkRefused):
    def __init__(self, member_id: int) -> None:
        remedy = "stop all members, then start all with the new release"
        super().__init__(f"member {member_id} runs a release before 0.17.0: {remedy}", NEXT_STEP)

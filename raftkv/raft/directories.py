"""Directory tokens: which data directory holds each member.

A member's votes and acknowledgements are promises of its disk. A process with the same id and another directory knows
nothing of them: a wiped member, or the old process of a member that was rebuilt. So each directory has a random
*token*. A process names it in the handshake, and the membership lists it (`Membership.tokens`).

- A member without a listed token counts, whatever its directory.
- A process with another token is *uncounted*: it does not stand for election, a leader sends it no entries, and its
  answers are ignored. Its requests are not, because it may know a newer membership that lists its token.
- The leader lists the tokens of linked members. While an entry that replaces a token is not committed, neither
  directory counts. So the other members commit it, and a deposed leader cannot. Its quorums are quorums before and
  after the change, which therefore needs no joint consensus.
- The replaced token is *retired*. A process with that token gets no link (`runtime/peers/connection_policy.py`).

A copy of a directory has the token of the original, so it is told apart only once the member has been rebuilt.
"""

from collections.abc import Collection
from typing import Final

import msgspec

from raftkv.raft.membership import are_enough
from raftkv.raft.reads import silent_members
from raftkv.raft.replication import append_membership
from raftkv.raft.state import RaftState

RETIRED_MAX: Final = 100
"""A directory that was retired before so many others passes for a new one. That is as safe as a wiped one."""


def is_retired(state: RaftState, token: int) -> bool:
    """Whether the directory with this token has certainly been replaced."""
    return token in state.memberships.at(state.log.commit).retired


def unlisted_tokens(state: RaftState, linked: Collection[int]) -> dict[int, int]:
    """Return member -> token, for this member and those in `linked` whose token has to be listed. The token of a
    member that has always been alone does not matter."""
    membership = state.membership
    return {
        member: token
        for member, token in state.tokens.items()
        if token not in (0, membership.tokens.get(member), *membership.retired)
        and member in state.members
        and (member in linked or (member == state.id and bool(state.peers or membership.tokens)))
    }


def list_tokens(state: RaftState, linked: Collection[int]) -> None:
    """Leader: append a membership with the `unlisted_tokens`, unless another change is in progress.

    It also waits until a quorum answers that could commit the entry. A volume may only be unmounted, and its member
    must count again when it returns."""
    present, unlisted = state.membership, unlisted_tokens(state, linked)
    answering = {*linked}.difference(state.uncounted, silent_members(state))
    if unlisted and state.membership_is_committed and not present.is_joint and are_enough(state.voter_sets, answering):
        tokens = dict(sorted((present.tokens | unlisted).items()))
        replaced = (token for member, token in present.tokens.items() if member in unlisted)
        retired = (*present.retired, *replaced)[-RETIRED_MAX:]
        append_membership(state, msgspec.structs.replace(present, tokens=tokens, retired=retired))

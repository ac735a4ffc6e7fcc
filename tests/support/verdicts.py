"""RAFT.VERIFY at real members."""

from typing import Any

from tests.integration.cluster import Member, wait_until


def verify(member: Member) -> dict[str, Any]:
    with member.client(timeout_s=60) as client:
        flat = client("RAFT.VERIFY")
    top = dict(zip(flat[::2], flat[1::2], strict=True))
    members = [dict(zip(each[::2], each[1::2], strict=True)) for each in top[b"members"]]
    return {
        "index": top[b"index"],
        "equal": top[b"equal"],
        "verdicts": {each[b"id"]: each[b"verdict"].decode() for each in members},
    }


def wait_verdicts(member: Member, words: set[str]) -> dict[str, Any]:
    """Wait until the members' verdicts are exactly `words`. A member that is not connected yet gives no verdict. If a
    consistency check is already running, its result is returned."""

    def found() -> dict[str, Any] | None:
        last = verify(member)
        return last if set(last["verdicts"].values()) == words else None

    return wait_until(f"the verdicts are {words}", found)

"""Hides the secrets in a command before SLOWLOG or MONITOR show it: passwords, their hashes, and session numbers."""

from typing import Final

from msgspec.structs import replace

from raftkv.machine.envelope import decode_envelope, is_once

REDACTED: Final = b"(redacted)"

_SECRET_FROM: Final = {
    (b"auth",): 1,
    (b"migrate",): 1,
    (b"acl", b"setuser"): 2,
    (b"acl", b"dryrun"): 2,
    (b"raft.group", b"load"): 2,  # keys and values, which do not belong in the audit log
    (b"raft.session", b"keepalive"): 2,
    (b"raft.session", b"close"): 2,
    (b"raft.session", b"info"): 2,
    (b"raft.sessionkey",): 1,  # all session numbers are made from this key
    (b"raft.settings",): 1,
    (b"raft.users",): 1,
}
"""The beginning of a command -> the position of its first secret argument. All arguments after it are secret, too."""

_SECRET_SETTINGS: Final = (b"pass", b"auth", b"secret")


def redacted(argv: list[bytes]) -> list[bytes]:
    """Return a command as its client has sent it, with `REDACTED` for each secret argument."""
    envelope = decode_envelope(argv)
    envelope.argv = _without_secrets(envelope.argv)
    if envelope.session is not None:
        envelope.session = replace(envelope.session, session_id=REDACTED)
    return envelope.sent


def _without_secrets(argv: list[bytes]) -> list[bytes]:
    beginning = tuple(arg.lower() for arg in argv[:2])
    name = beginning[0]
    if name == b"hello":
        args = [b"", b"", *(arg.lower() for arg in argv)]
        return [REDACTED if b"auth" in args[place : place + 2] else arg for place, arg in enumerate(argv)]
    first = _SECRET_FROM.get(beginning) or _SECRET_FROM.get((name,))
    if is_once(argv):  # malformed, or inside another one
        first = 1
    elif name == b"config" and any(part in arg.lower() for arg in argv[2::2] for part in _SECRET_SETTINGS):
        first = 2
    return argv if first is None else [*argv[:first], *[REDACTED] * (len(argv) - first)]

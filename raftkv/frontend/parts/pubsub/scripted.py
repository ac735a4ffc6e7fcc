"""PUBLISH and SPUBLISH as scripts, for messages that the state machine must publish among those of other scripts."""

from typing import Final

_SCRIPTS: Final = {name: b"return redis.call('%b', ARGV[1], ARGV[2])" % name for name in (b"publish", b"spublish")}
_COMMANDS: Final = {script: name for name, script in _SCRIPTS.items()}


def as_script(argv: list[bytes]) -> list[bytes]:
    return [b"EVAL", _SCRIPTS[argv[0].lower()], b"0", *argv[1:]]


def as_plain(argv: list[bytes]) -> list[bytes]:
    """Reverse `as_script`, because a user needs no permission for EVAL to publish. Other commands stay as they are."""
    name = _COMMANDS.get(argv[1]) if len(argv) == 5 and argv[0] == b"EVAL" and argv[2] == b"0" else None
    return argv if name is None else [name, *argv[3:]]

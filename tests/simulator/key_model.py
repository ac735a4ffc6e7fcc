"""What each command does to one key, in so few lines that a reader can check them. The linearizability check compares
the clients' replies with this model.

A state is (value or None, whether the key has a time to live). The model does not know the time: a key with a time to
live may disappear at any moment, and then stays away. So a command can lead from one state to several possible states,
and the check follows all of them.
"""

from collections.abc import Sequence

from raftkv.commands.failures import REPLY_TOO_LARGE

State = tuple[bytes | None, bool]
States = frozenset[State]
ABSENT: State = (None, False)
INITIAL: States = frozenset({ABSENT})

TOO_LARGE = ("error", REPLY_TOO_LARGE.text)
"""The command was executed, but its reply did not fit into a frame. Such a reply proves nothing."""


def key_of(argv: list[bytes]) -> bytes:
    """Return the key of a command. The register machine's commands have no key: its only value has the key b"" here."""
    name = argv[0].lower()
    has_key = len(argv) > (2 if name == b"set" else 1)
    return argv[1] if has_key else b""


def step(states: States, commands: Sequence[list[bytes]], replies: Sequence[object] | None) -> States:
    """Return the possible states after `commands` ran on one key without interruption and gave `replies`. `replies`
    None: nobody saw them. The result is empty when no state explains the replies."""
    for position, argv in enumerate(commands):
        after = set()
        for state in states:
            for start in (state, ABSENT) if state[1] else (state,):
                end, reply = _run(start, argv)
                if replies is None or replies[position] == reply or replies[position] == TOO_LARGE:
                    after.add(end)
        states = frozenset(after)
    return states


def _run(state: State, argv: list[bytes]) -> tuple[State, object]:
    value, expires = state
    match argv[0].lower():
        case b"get":
            return state, value
        case b"strlen":
            return state, len(value or b"")
        case b"exists":
            return state, int(value is not None)
        case b"set":
            return (argv[2] if len(argv) > 2 else argv[1], len(argv) > 3), b"OK"
        case b"getset":
            return (argv[2], False), value
        case b"setnx":
            return ((argv[2], False), 1) if value is None else (state, 0)
        case b"append":
            whole = (value or b"") + argv[2]
            return (whole, expires), len(whole)
        case b"incr":
            number = int(value or b"0") + 1
            return (b"%d" % number, expires), number
        case b"del":
            return ABSENT, (value is not None) * len(argv[1:])  # several keys only if they exist together
        case name:
            raise ValueError(f"no model of {name!r}")

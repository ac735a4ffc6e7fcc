"""The IDs of effects, as arguments of RAFT.OUTBOX. `replica/system/outbox.py` makes them."""

import re
from typing import Final

DISCARDED_MAX: Final = 1000
"""For one command, which every member executes in one step."""


def is_effect_id(text: str) -> bool:
    return re.fullmatch(r"[0-9]{1,19}\.[0-9]{1,19}", text) is not None

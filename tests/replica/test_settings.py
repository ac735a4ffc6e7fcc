"""The settings of a Raft group come from the settings of the member."""

from typing import Any

import msgspec

from raftkv.config import overridden
from raftkv.raft.settings import RaftSettings
from raftkv.replica.settings import GroupSettings, group_settings
from raftkv.settings import DEFAULTS, FRAME_SLACK_BYTES, SETTINGS, Setting

FIXED = {
    "data_format",
    "removal_notice_ms_max",
    "send_chunk_bytes",
    "early_bytes_min",
    "early_pause_ms_min",
    "early_pause_factor",
    "apply_commands_max",
    "moves",
}
"""No setting changes these fields."""


def test_group_and_member_settings_have_the_same_defaults() -> None:
    raft = RaftSettings(bootstrap_timeout_ms=DEFAULTS.cluster.bootstrap_timeout_ms)
    assert group_settings(DEFAULTS) == GroupSettings(raft=raft)


def test_each_field_follows_a_setting() -> None:
    """A field whose name differs from its setting would always keep its default."""
    changed = group_settings(overridden(DEFAULTS, {each.name: another_value(each) for each in SETTINGS}))
    before, after = fields(GroupSettings()), fields(changed)
    assert {name for name in before if before[name] == after[name]} == FIXED


def test_a_piece_of_a_snapshot_fits_into_the_smallest_frame() -> None:
    """Once, such a frame broke the link each time, and the member never got its snapshot."""
    texts = {"peer.frame_bytes_max": "196608", "raft.append_bytes_max": "1024"}
    settings = group_settings(overridden(DEFAULTS, texts))
    assert settings.snapshots.send_chunk_bytes + FRAME_SLACK_BYTES <= settings.frame_bytes_max


def another_value(setting: Setting) -> str:
    if setting.choices:
        return next(word for word in setting.choices if word != setting.default)
    if isinstance(setting.default, bool):
        return setting.text(not setting.default)
    return str(setting.default + 1) if isinstance(setting.default, int) else setting.text(setting.default)


def fields(settings: GroupSettings) -> dict[str, Any]:
    """Return all fields by name, including those of the sections."""
    own = msgspec.structs.asdict(settings)
    sections = [own.pop(name) for name in ("raft", "sessions", "snapshots")]
    return own | {name: value for section in sections for name, value in msgspec.structs.asdict(section).items()}

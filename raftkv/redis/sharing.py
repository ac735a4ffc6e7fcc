"""What the Redis machine does when a cluster has several groups. `sharding/entries.py` calls these functions while
it executes an entry, so they follow the rules of handlers."""

from collections.abc import Iterable
from contextlib import suppress

import msgspec

from raftkv.commands.refusals import Refused
from raftkv.redis import change_stream
from raftkv.redis.engine.database import Keyspace
from raftkv.redis.engine.notifier import StreamSetting
from raftkv.redis.engine.thresholds import Thresholds
from raftkv.redis.scripting.host import sha_of


class SharedMachineSettings(msgspec.Struct, array_like=True, frozen=True):
    """What CONFIG SET and SCRIPT FLUSH have changed in the machine."""

    thresholds: Thresholds
    steps_max: int | None
    stream_text: bytes
    stream_length_max: int
    scripts_generation: int = 0
    extension_settings: dict[str, int] = {}


Libraries = tuple[dict[bytes, bytes], dict[bytes, bytes]]
"""`ScriptStore.libraries` and `ScriptStore.functions`. Each change makes new dicts."""


def settings_of(keyspace: Keyspace) -> SharedMachineSettings:
    thresholds, stream = keyspace.configured_thresholds, keyspace.stream_setting
    scripts = keyspace.scripts
    return SharedMachineSettings(
        thresholds, scripts.steps_max, stream.text, stream.length_max, scripts.generation, keyspace.extension_settings
    )


def use_settings(keyspace: Keyspace, settings: SharedMachineSettings) -> None:
    keyspace.configure_thresholds(settings.thresholds)
    keyspace.scripts.steps_max = settings.steps_max
    keyspace.extension_settings = settings.extension_settings
    keyspace.scripts.use_generation(settings.scripts_generation)
    change_stream.use_setting(keyspace, StreamSetting(settings.stream_text, settings.stream_length_max))


def libraries_of(keyspace: Keyspace) -> Libraries:
    return keyspace.scripts.libraries, keyspace.scripts.functions


def use_libraries(keyspace: Keyspace, libraries: Libraries) -> None:
    """A member translates a library at its first call."""
    keyspace.scripts.replace_libraries(*libraries)


def keep_scripts(keyspace: Keyspace, texts: Iterable[bytes]) -> None:
    """Keep scripts that clients have loaded in another group, as far as there is room."""
    for text in texts:
        with suppress(Refused):
            keyspace.scripts.add_loaded(sha_of(text), text)

"""Reads the settings again on SIGHUP, and uses those that can change while the member runs.

Certificates are read again, too. Only settings that have changed in the file count. So a value from CONFIG SET remains
in force if the file is the same as before. A file with an error changes nothing.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any

from raftkv import config
from raftkv.errors import ConfigError
from raftkv.runtime.security.certificates import make_contexts
from raftkv.runtime.threads import in_thread
from raftkv.settings import BY_NAME, SETTINGS, Settings


async def reload(
    used: Settings, load: Callable[[], Settings], change: Callable[[Mapping[str, str]], None], log: Any
) -> Settings:
    """`used`: what the settings file said until now. `change` gives the running member other values. Returns `used` for
    the next call."""
    try:
        loaded = await in_thread(load)
        await in_thread(make_contexts, loaded.tls)  # raises ConfigError if a certificate is wrong
    except ConfigError as error:
        log.error("settings_not_reloaded", reason=f"{error}; the member goes on with its old settings")  # noqa: TRY400
        return used
    different = [setting for setting in SETTINGS if setting.get(loaded) != setting.get(used)]
    changed = {each.name: each.text(each.get(loaded)) for each in different if each.set_for}
    change(changed)  # even if nothing has changed: certificates may have
    fixed = [each.name for each in different if not each.set_for]
    log.info(
        "settings_reloaded",
        changed={name: config.HIDDEN if BY_NAME[name].secret else text for name, text in changed.items()},
        needs_restart=fixed + loaded.redis_conf.differences(used.redis_conf),
    )
    return config.overridden(used, changed)

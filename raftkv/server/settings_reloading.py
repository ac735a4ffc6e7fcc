"""Reads the settings again on SIGHUP, and uses those that can change while the member runs.

Certificates and the users file are read again, too. Only settings that have changed in the file count. So a value from
CONFIG SET remains in force if the file is the same as before. An error in any of these files changes nothing.
"""

from collections.abc import Callable
from typing import Any

from raftkv import config
from raftkv.errors import ConfigError
from raftkv.net.threads import in_thread
from raftkv.runtime.security.certificates import make_contexts
from raftkv.server.supervisor import Supervisor
from raftkv.settings import BY_NAME, SETTINGS, Settings


async def reload(used: Settings, load: Callable[[], Settings], supervisor: Supervisor, log: Any) -> Settings:
    """Load the settings, and apply those that can change at run time.

    `used`: what the settings file said until now. Returns `used` for the next call.
    """
    try:
        loaded = await in_thread(load)
        await in_thread(make_contexts, loaded.tls)  # raises ConfigError if a certificate is wrong
        if loaded.client.users_file == used.client.users_file:  # another path needs a restart
            await _reload_users(supervisor)
    except ConfigError as error:
        log.error("settings_not_reloaded", reason=f"{error}; the member goes on with its old settings")  # noqa: TRY400
        return used
    different = [setting for setting in SETTINGS if setting.get(loaded) != setting.get(used)]
    changed = {each.name: each.text(each.get(loaded)) for each in different if each.set_for}
    supervisor.change_settings(changed)  # even if nothing has changed: certificates may have
    if "redis.memory_bytes_max" in changed and supervisor.member is not None:  # CONFIG GET shows the given value
        supervisor.member.frontend.unused_settings["maxmemory"] = str(loaded.redis_conf.maxmemory)
    fixed = [each.name for each in different if not each.set_for]
    log.info(
        "settings_reloaded",
        changed={name: config.HIDDEN if BY_NAME[name].secret else text for name, text in changed.items()},
        needs_restart=fixed + loaded.redis_conf.differences(used.redis_conf),
    )
    return config.overridden(used, changed)


async def _reload_users(supervisor: Supervisor) -> None:
    """Read the users file again, and apply it.

    Raises ConfigError. An incarnation that begins later reads the file by itself.
    """
    if (member := supervisor.member) is not None:
        users = await in_thread(member.frontend.users.read_file)
        if supervisor.member is not None:
            supervisor.member.frontend.shared.reload_users(users)

"""The scripts and libraries of one Redis machine, translated.

Translating takes milliseconds, so it is done once and not at each call. These caches are not a part of the replicated
state: they may be empty on one member and full on another, and all results are the same.
"""

import hashlib
from collections.abc import Mapping
from functools import cache, cached_property, partial
from typing import Final

from raftkv.lua.engine import Engine
from raftkv.redis.scripting.calls import ScriptCommand
from raftkv.redis.scripting.libraries import Libraries
from raftkv.redis.scripting.library import engine_with, script_fields
from raftkv.redis.scripting.runner import Runner, Script, translated
from raftkv.redis.scripting.shebang import NO_WRITES, script_shebang

SCRIPTS_MAX: Final = 1000
"""How many translated scripts are kept."""


class ScriptHost:
    """Has the translated scripts and libraries, and runs them. Engines are made when the first script comes.

    commands: what scripts may call.
    scripts: SHA-1 -> translated script.
    """

    __slots__ = ("__dict__", "commands", "scripts")  # `cached_property` makes the attributes in `__dict__` slow

    def __init__(self, commands: Mapping[bytes, ScriptCommand]) -> None:
        self.commands = commands
        self.scripts: dict[bytes, Script] = {}

    @cached_property
    def runner(self) -> Runner:
        return Runner(self.commands)

    @cached_property
    def libraries(self) -> Libraries:
        return Libraries(self.runner, self.older_libraries)

    @cached_property
    def older_libraries(self) -> Libraries:
        """The libraries as entries before REDIS_7_4_LUA_SINCE have them."""
        return Libraries(self.runner, None)

    @cached_property
    def _engine(self) -> Engine:
        return self._new_engine(is_newer=True)

    @cached_property
    def _older_engine(self) -> Engine:
        return self._new_engine(is_newer=False)

    def _new_engine(self, *, is_newer: bool) -> Engine:
        caller = self.runner.caller
        return engine_with(caller, script_fields(caller, is_newer=is_newer), is_newer=is_newer)

    def has(self, sha: bytes) -> bool:
        """Whether the script is translated already. This differs between members."""
        return sha in self.scripts

    def translate(self, sha: bytes, text: bytes) -> Script:
        """Return a script, and translate it if it is not in the cache. Raises Refused if it has a syntax error."""
        script = self.scripts.get(sha)
        if script is None:
            flags, code = script_shebang(text)
            program = translated(self._engine, code, b"user_script", "ERR Error compiling script (new function): ")
            may_write = flags is None or NO_WRITES not in flags
            older = cache(partial(self._older_engine.load, code, b"user_script"))
            script = Script(sha, "user_script", program, may_write, may_write and flags is not None, older, flags)
            self.scripts[sha] = script
            if len(self.scripts) > SCRIPTS_MAX:
                del self.scripts[next(iter(self.scripts))]
        return script


def sha_of(text: bytes) -> bytes:
    """Return the SHA-1 of a script, by which EVALSHA finds it."""
    return hashlib.sha1(text, usedforsecurity=False).hexdigest().encode()

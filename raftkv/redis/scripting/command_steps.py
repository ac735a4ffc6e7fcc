"""The steps for calling a command, from LONG_SCRIPTS_SINCE on, beside those that each call takes.

Cost functions count only the work that grows with the data. But a script can call a short command a million times, and
some of them take ten times as long as GET. `python -m benchmarks.script_steps --commands` measures this.
"""

from __future__ import annotations

from itertools import islice
from typing import Final

from raftkv.commands.replies import Reply
from raftkv.lua.values import Runtime
from raftkv.redis.engine.database import Database, Handler

_FREE: Final = frozenset({b"get", b"set"})
"""Compiled code knows these by their handlers."""

_QUICK: Final = (
    "decr decrby del exists hdel hexists hget incr incrby llen scard sismember srem type unlink zcard zscore"
)
_SLOW: Final = (
    "hexpire hexpireat hgetex hpexpire hpexpireat hscan hsetex psetex scan setex sscan xadd xautoclaim xclaim xrange"
    " xread xreadgroup xrevrange xtrim zadd zincrby zrange zrangebylex zrangebyscore zrevrange zrevrangebylex"
    " zrevrangebyscore zscan"
)
_STEPS: Final = dict.fromkeys(_QUICK.encode().split(), 0) | dict.fromkeys(_SLOW.encode().split(), 6)
_USUAL_STEPS: Final = 3
_FREE_WORDS: Final = 3
"""Each further word of a command takes a step, and two in a slow command."""


def taking_steps(name: bytes, handler: Handler, runtime: Runtime) -> Handler:
    """Return a handler that first takes the steps of this command. If none are left, the script ends at its next loop
    or call."""
    if name in _FREE:
        return handler
    least = _STEPS.get(name, _USUAL_STEPS)
    for_word = 2 if least > _USUAL_STEPS else 1

    def take(db: Database, argv: list[bytes]) -> Reply:
        more = len(argv) - _FREE_WORDS
        if steps := least + more * for_word if more > 0 else least:
            next(islice(runtime.steps, steps, steps), None)
        return handler(db, argv)

    return take

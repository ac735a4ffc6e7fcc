"""The steps for calling a command, from LONG_SCRIPTS_SINCE on, beside those that each call takes.

Cost functions count only the work that grows with the data. But a script can call a short command a million times, and
some of them take ten times as long as GET. `python -m benchmarks.script_steps --commands` measures this.
"""

from typing import Final

_FREE: Final = frozenset({b"get", b"set"})
_QUICK: Final = (
    "decr decrby del exists hdel hexists hget incr incrby llen scard sismember srem type unlink zcard zscore"
)
_SLOW: Final = (
    "hexpire hexpireat hgetex hpexpire hpexpireat hscan hsetex psetex scan setex sscan xadd xautoclaim xclaim xrange"
    " xread xreadgroup xrevrange xtrim zadd zincrby zrange zrangebylex zrangebyscore zrevrange zrevrangebylex"
    " zrevrangebyscore zscan saddex sexpire sexpireat spexpire spexpireat zmove bzmove zmovemember bitrangeintarray"
)
_STEPS: Final = dict.fromkeys(_QUICK.encode().split(), 0) | dict.fromkeys(_SLOW.encode().split(), 6)
_USUAL_STEPS: Final = 3
FREE_WORDS: Final = 3
"""Each further word of a command takes a step, and two in a slow command."""


def steps_of(name: bytes) -> tuple[int, int]:
    """Return the steps for calling a command, and those for each further word."""
    if name in _FREE:
        return 0, 0
    least = _STEPS.get(name, _USUAL_STEPS)
    return least, 2 if least > _USUAL_STEPS else 1

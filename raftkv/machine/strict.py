"""Strict mode: find the place where a machine is not deterministic.

`watch` puts a guard around the four methods whose result may depend only on their arguments and the state. While such a
method runs, Python's profiling hook (`sys.setprofile`) reports every call. If the machine is about to call a clock, a
random generator, or anything else that may differ between members, the guard raises `NonDeterministic` instead. If the
machine catches this exception, the guard raises it again at the end of the method.

`_BUILTINS` and `_forbidden_python_call` list the forbidden calls. Some of these calls are harmless in certain places,
and are allowed there:

- the clock and source files, while `logging` writes a line;
- `hash` inside of a `__hash__` method;
- `hash` and `id` in the standard library (copy.deepcopy needs `id`);
- `id` in raftkv, its default extensions and Pydantic, which only ask whether two variables are the same object;
- everything in work that is no part of the replicated state: the slow log, statistics, and views such as indexes.

The guard does not notice the order of a set, calls from C code to C code, a `repr` with a memory address, and
snapshots. The conformance suite (`raftkv.testing.conformance`) finds such bugs.

Strict mode makes a machine about ten times slower. Use it during development, or on one member as a canary. Without it,
nothing is slower.
"""

import gc
import sys
from collections.abc import Callable
from functools import wraps
from types import FrameType
from typing import Any, Final

from raftkv.errors import NonDeterministic
from raftkv.machine.declared.pydantic_models import native_factories
from raftkv.machine.interface import StateMachine

GUARDED: Final = ("handle_write", "handle_read", "is_command", "handle_system_write")
"""The methods that strict mode watches."""

REPLICATED: Final = ("handle_write", "handle_system_write")
"""The same for a `Machine`. Only entries without an outcome call these."""

CLOCK: Final = "context.time_ms (in a read: context.now_ms), or context.date_ms for a date; in an extension, db.date_ms"
CHANCE: Final = "context.random, which is the same on every member (a read must do without); in an extension, db.random"
_HASH: Final = "zlib.crc32 or hashlib: hash() of text differs between processes"
_IDENTITY: Final = "a counter in the state, or the object's key: id() is an address in memory"
_SURROUNDINGS: Final = "an argument of the machine (machine.options), the same on every member"
_OUTSIDE: Final = "an effect (context.add_effect): what is outside differs, and waiting stops the member"

_CLOCK_CALLS: Final = (
    *("time", "time_ns", "monotonic", "monotonic_ns", "perf_counter", "perf_counter_ns", "process_time"),
    *("process_time_ns", "thread_time", "thread_time_ns", "clock_gettime", "clock_gettime_ns", "localtime", "ctime"),
)
_BUILTINS: Final[dict[tuple[str, str], str]] = {
    **{("time", name): CLOCK for name in _CLOCK_CALLS},
    ("time", "sleep"): _OUTSIDE,
    ("posix", "urandom"): CHANCE,
    ("nt", "urandom"): CHANCE,
    ("_uuid", "generate_time_safe"): CHANCE,
    ("builtins", "hash"): _HASH,
    ("builtins", "id"): _IDENTITY,
    ("posix", "getpid"): _SURROUNDINGS,
    ("posix", "getcwd"): _SURROUNDINGS,
    **{(module, "open"): _OUTSIDE for module in ("io", "_io", "posix", "nt")},
}
"""(module, function) of a function written in C -> what to use instead."""

_LOCAL_WORK: Final = (
    "raftkv.machine.meter",
    "raftkv.runtime.reporting.logs",
    "raftkv.redis.extensions.views.",
)
DATES: Final = ("now", "utcnow", "today")


def watch[Machine: StateMachine](machine: Machine, *, has_outcomes: bool = False) -> Machine:
    """Guard the machine from now on, and return it. Its methods raise NonDeterministic at a forbidden call."""
    for name in REPLICATED if has_outcomes else GUARDED:
        method = guarded(f"{type(machine).__name__}.{name}", getattr(machine, name))
        object.__setattr__(machine, name, method)  # a declared machine accepts only declared state otherwise
    return machine


def guarded(where: str, method: Callable[..., Any]) -> Callable[..., Any]:
    """Return `method` with a guard. `where` names the method in the error."""

    @wraps(method)
    def call(*arguments: Any, **named: Any) -> Any:
        found: list[NonDeterministic] = []

        def on_call(frame: FrameType, event: str, called: Any) -> None:
            forbidden = forbidden_call(frame, event, called)
            if forbidden is not None and not found:
                found.append(NonDeterministic(where, *forbidden))
                raise found[0]

        before = sys.getprofile()
        sys.setprofile(on_call)
        try:
            result = method(*arguments, **named)
        finally:
            sys.setprofile(before)
            if found:
                raise found[0]
        return result

    return call


def _is_local_work(frame: FrameType | None) -> bool:
    """Whether the guarded method has reached `frame` through the member's meter, its log, or a view."""
    while frame is not None and frame.f_globals is not globals():
        if str(frame.f_globals.get("__name__")).startswith(_LOCAL_WORK):
            return True
        frame = frame.f_back
    return False


def forbidden_call(frame: FrameType, event: str, called: Any) -> tuple[str, str] | None:
    """Take the arguments of a profiling hook. Return (the call, what to use instead) if it is forbidden."""
    forbidden = None
    if event == "c_call":
        forbidden = _forbidden_c_call(frame, called)
    elif event == "call":
        forbidden = _forbidden_python_call(frame)
    return None if forbidden is None or _is_local_work(frame) else forbidden


def _forbidden_c_call(frame: FrameType, called: Any) -> tuple[str, str] | None:
    """Return (the call, what to use instead) if `frame` must not call `called`, a function written in C. Otherwise
    None."""
    forbidden = forbidden_builtin(called)
    return None if forbidden is None or _is_harmless(frame, forbidden[1]) else forbidden


def forbidden_builtin(called: Any) -> tuple[str, str] | None:
    """Like `_forbidden_c_call`, whoever calls the function."""
    owner, name = getattr(called, "__self__", None), called.__name__
    if isinstance(owner, type):
        is_date = name in DATES and owner.__module__ == "datetime"
        return (f"{owner.__name__}.{name}()", CLOCK) if is_date else None
    if owner is not None and owner is getattr(sys.modules.get("random"), "_inst", None):
        return f"random.{name}() of the module's shared generator", CHANCE
    instead = _BUILTINS.get((called.__module__ or "", name))
    return None if instead is None else (f"{called.__module__}.{name}()", instead)


def _is_harmless(frame: FrameType, instead: str) -> bool:
    """Whether this call is allowed from this frame: see the text at the top of this file."""
    if any(getattr(callback, "__code__", None) is frame.f_code for callback in gc.callbacks):
        return True  # the collector may run at any moment, and tools time it
    module = str(frame.f_globals.get("__name__", ""))
    caller = module.partition(".")[0]
    if instead == _IDENTITY and caller in ("raftkv", "pydantic"):
        return True
    if instead in (_HASH, _IDENTITY):
        return frame.f_code.co_name == "__hash__" or caller in sys.stdlib_module_names
    if instead == _OUTSIDE:
        return caller in ("tokenize", "linecache")  # logging a traceback reads source lines
    return instead in (CLOCK, _SURROUNDINGS) and caller == "logging"


def _forbidden_python_call(frame: FrameType) -> tuple[str, str] | None:
    """Return (the call, what to use instead) if `frame`, a Python function that has just begun, is forbidden. Otherwise
    None."""
    module, function = frame.f_globals.get("__name__"), frame.f_code.co_qualname
    if module == "os" and function.startswith("_Environ.__"):
        return "os.environ", _SURROUNDINGS
    if module == "pydantic.main" and function == "BaseModel.__init__":
        return next(filter(None, (_forbidden_c_call(frame, each) for each in native_factories(frame))), None)
    if module == "socket" and function == "socket.__init__":
        return "socket.socket()", _OUTSIDE
    if module == "random" and function == "Random.__init__" and frame.f_locals.get("x") is None:
        is_import = frame.f_back is not None and frame.f_back.f_globals.get("__name__") == "random"
        return None if is_import else ("random.Random() without a seed", CHANCE)
    return None

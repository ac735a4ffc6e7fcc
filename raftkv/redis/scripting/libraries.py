"""Function libraries: FUNCTION LOAD runs the text of a library, which registers its functions.

A library is state, and so is a variable that its functions share. Redis keeps the values of such variables from call to
call, until it restarts. Here a member may restart, or begin with a snapshot, while the others go on. So each FCALL runs
the text of the library anew, and then the function: every call finds the variables as they were after FUNCTION LOAD.
This takes some microseconds for each function of the library.

While a library is loaded, it has no globals but `redis` and `server`. `_loading` is an engine for this phase only.
"""

import re
from collections import defaultdict
from collections.abc import Sequence
from contextlib import suppress
from math import inf
from typing import Any, Final, NamedTuple

from raftkv.commands.refusals import Refused
from raftkv.commands.replies import Error, Reply
from raftkv.lua.engine import Engine, Program, unknown_field
from raftkv.lua.values import LOADING_RULES, LuaError, OutOfSteps, ReadonlyTable, Table, Value, array, type_name
from raftkv.machine.internal_commands import NewLibrary
from raftkv.redis.engine.database import Database
from raftkv.redis.engine.script_store import FIRST_STEPS_MAX, ScriptStore
from raftkv.redis.scripting.library import engine_with, failure, loading_fields, names_for, redis_fields
from raftkv.redis.scripting.runner import Runner, Script, error_text, translated
from raftkv.redis.scripting.shebang import BAD_NAME, FLAGS, NO_WRITES, is_name, library_shebang

_REGISTER: Final = "redis.register_function"
_CANNOT_COMPILE: Final = "ERR Error compiling function: "
_LIBRARY_CONFLICT: Final = re.compile(r"ERR Library (not found|\S+ already exists)")
NOT_FOUND: Final = Error("ERR Function not found")
_SOURCE: Final = b"user_function"
LIBRARIES_MAX: Final = 1000
"""How many translated libraries are kept."""
REGISTRATIONS_MAX: Final = 10_000
"""How often a new library may call `redis.register_function`."""
_TOO_MANY_FUNCTIONS: Final = Error(f"ERR the library registers more than {REGISTRATIONS_MAX} functions")
_REGISTRATION_STEPS: Final = 2


class LibraryFunction(NamedTuple):
    """A function of a library, as it was registered."""

    name: bytes
    callback: Value
    description: bytes | None
    flags: tuple[str, ...]


class Library(NamedTuple):
    """A translated library. functions: name in lower case -> function. FCALL ignores the case of letters.
    registrations: how many functions it has registered. work: how much work it was to load the library."""

    name: bytes
    program: Program
    functions: dict[bytes, LibraryFunction]
    registrations: int
    work: int


class Libraries:
    """Loads libraries and calls their functions, for one `Runner`.

    older: those for entries before REDIS_7_4_LUA_SINCE. None: these are the ones.
    """

    def __init__(self, runner: Runner, older: Libraries | None) -> None:
        self._older, is_newer = older, older is not None
        register = {b"register_function": self._register}
        only_redis = ReadonlyTable(loading_fields(self._write_log, is_newer=is_newer) | register)
        only_redis.meta = Table({b"__index": unknown_field})
        self._runner = runner
        self._loading = Engine(names_for(only_redis, is_newer=is_newer), runner.runtime, with_standard=False)
        fields = redis_fields(runner.caller, self._write_log, is_newer=is_newer) | register
        self._calling = engine_with(runner.caller, fields, is_newer=is_newer)
        self._registered: dict[bytes, LibraryFunction] | None = None
        """The functions that the library has registered, while one is loaded."""

        self._registrations = 0
        self._registrations_max = inf

        self.work = 0
        """How much work it was to load the last library. A library that was in the cache counts, too: other members may
        have had to load it."""

        self._libraries: dict[bytes, Library] = {}
        """Text -> translated library. A cache, like the scripts of `ScriptHost`."""

    def translate(self, text: bytes, registrations_max: float = inf) -> Library:
        """Return a library, and load it if it is not in the cache. Raises Refused, also if it registers more than
        `registrations_max` functions. A library that the cluster has already may have any number."""
        library = self._libraries.get(text)
        self.work = 0 if library is None else library.work
        if library is not None:
            if library.registrations > registrations_max:
                raise Refused(_TOO_MANY_FUNCTIONS, is_limit=True)
            return library
        name, code = library_shebang(text)
        loader = translated(self._loading, code, _SOURCE, _CANNOT_COMPILE)
        functions = self._run_loader(loader, registrations_max)
        if not functions:
            raise Refused(Error("ERR No functions registered"))
        program = translated(self._calling, code, _SOURCE, _CANNOT_COMPILE)
        # A callback may be part of a reference cycle, and each call registers a new one.
        functions = {key: each._replace(callback=None) for key, each in functions.items()}
        library = self._libraries[text] = Library(name, program, functions, self._registrations, self.work)
        if len(self._libraries) > LIBRARIES_MAX:
            del self._libraries[next(iter(self._libraries))]
        return library

    def stored(self, text: bytes, function: bytes | None = None) -> tuple[Libraries, Library]:
        """Return a library that the cluster has, and who runs it. A library may look at `redis.REDIS_VERSION` while it
        is loaded. If it then fails, or lacks this function, it keeps the version with which it was added."""
        if self._older is None:
            return self, self.translate(text)
        with suppress(Refused):
            library = self.translate(text)
            if function is None or function in library.functions:
                return self, library
        return self._older.stored(text)

    def _run_loader(self, program: Program, registrations_max: float) -> dict[bytes, LibraryFunction]:
        # A library must not depend on when it was loaded. So the limit is not the setting `script-steps-max`, and each
        # load follows the first rules.
        functions = self._registered = {}
        self._registrations, self._registrations_max = 0, registrations_max
        try:
            self._loading.run(program, [], [], FIRST_STEPS_MAX, 0, LOADING_RULES)
        except (LuaError, OutOfSteps) as error:
            text = error_text(error.value) if isinstance(error, LuaError) else "ERR FUNCTION LOAD timeout"
            raise Refused(Error(f"ERR Error registering functions: {text}")) from error
        finally:
            self._registered = None
            self._registrations_max = inf
            steps = self._loading.runtime.steps_used()
            self.work = steps // LOADING_RULES.steps_in_microsecond
        return functions

    def call(self, db: Database, name: bytes, keys: list[bytes], arguments: list[bytes], *, is_read: bool) -> Reply:
        """Call a function, and return its reply. is_read: the client has sent FCALL_RO."""
        store, key = db.keyspace.scripts, name.lower()
        if key not in store.functions:
            return NOT_FOUND
        owner, library = self.stored(store.libraries[store.functions[key]], key)
        flags = library.functions[key].flags
        may_write = NO_WRITES not in flags

        def run(arguments: list[Value], keys: list[Value]) -> Any:
            """Run the text of the library, and then the function that it has registered."""
            functions = owner._registered = {}
            try:
                library.program([], [])
            finally:
                owner._registered = None
            return functions[key].callback(array(keys), array(arguments))

        function = Script(
            library.functions[key].name, _SOURCE.decode(), run, may_write, must_write=may_write, flags=flags
        )
        return self._runner.run(db, function, keys, arguments, is_read=is_read)

    def _write_log(self, level: int, values: Sequence[Value]) -> None:
        """Write to the log, except while a library registers its functions: its text runs again before each call."""
        if self._registered is None:
            self._runner.caller.write_log(level, values)

    # redis.register_function

    def _register(self, *arguments: Value) -> list[Value]:
        """`redis.register_function(name, callback)`, or with one table of named arguments."""
        if self._registered is None:
            raise LuaError(b"attempt to call field 'register_function' (a nil value)")
        self._registrations += 1
        if self._registrations > self._registrations_max:
            raise Refused(_TOO_MANY_FUNCTIONS, is_limit=True)
        self._runner.runtime.spend_newly(_REGISTRATION_STEPS)
        function = _named(arguments[0]) if len(arguments) == 1 else _by_place(arguments)
        if not is_name(function.name):
            raise failure(BAD_NAME)
        key = function.name.lower()
        if key in self._registered and self._registered[key].name == function.name:
            raise failure("Function already exists in the library")
        self._registered[key] = function
        return []


def _by_place(arguments: tuple[Value, ...]) -> LibraryFunction:
    if len(arguments) != 2:
        raise failure(f"wrong number of arguments to {_REGISTER}")
    name, callback = arguments
    if not isinstance(name, bytes):
        raise failure(f"first argument to {_REGISTER} must be a string")
    if type_name(callback) != b"function":
        raise failure(f"second argument to {_REGISTER} must be a function")
    return LibraryFunction(name, callback, None, ())


def _named(table: Value) -> LibraryFunction:
    if not isinstance(table, Table):
        raise failure(
            f"calling {_REGISTER} with a single argument is only applicable to Lua table (representing named"
            " arguments)."
        )
    fields = {name: value for name, value in table.hash.items() if value is not None}
    if fields.keys() - {b"function_name", b"callback", b"description", b"flags"}:
        raise failure(f"unknown argument given to {_REGISTER}")
    name, callback, description = (fields.get(each) for each in (b"function_name", b"callback", b"description"))
    for field, text in (("function_name", name), ("description", description)):
        if text is not None and not isinstance(text, bytes | float):
            raise failure(f"{field} argument given to {_REGISTER} must be a string")
    if callback is not None and type_name(callback) != b"function":
        raise failure(f"callback argument given to {_REGISTER} must be a function")
    flags = _flags(fields.get(b"flags"))
    if name is None:
        raise failure(f"{_REGISTER} must get a function name argument")
    if callback is None:
        raise failure(f"{_REGISTER} must get a callback argument")
    return LibraryFunction(_text(name), callback, None if description is None else _text(description), flags)


def _text(value: bytes | float) -> bytes:
    return value if isinstance(value, bytes) else b"%.14g" % value


def _flags(table: Value) -> tuple[str, ...]:
    if table is None:
        return ()
    if not isinstance(table, Table):
        raise failure(f"flags argument to {_REGISTER} must be a table representing function flags")
    names = [table.get(float(place)) for place in range(1, table.length + 1)]
    if not set(names) <= {flag.encode() for flag in FLAGS}:
        raise failure("unknown flag given")
    return tuple(flag for flag in FLAGS if flag.encode() in names)


# The libraries of the keyspace


def is_library_conflict(error: Error) -> bool:
    """Whether a valid command has failed only because a library exists already, or does not exist."""
    return _LIBRARY_CONFLICT.fullmatch(error.text) is not None


def add_libraries(store: ScriptStore, libraries: list[NewLibrary], *, replace: bool) -> None:
    """Add libraries to the keyspace. All are added, or none. Raises Refused if a name is taken.

    replace: a library takes the place of one with the same name.
    """
    texts, functions = dict(store.libraries), dict(store.functions)
    replaced = texts.keys() & [library.name for library in libraries]
    owned: defaultdict[bytes, list[bytes]] = defaultdict(list)
    for key, owner in functions.items() if replaced else ():
        if owner in replaced:
            owned[owner].append(key)
    for library in libraries:
        if library.name in texts and not replace:
            raise Refused(Error(f"ERR Library {library.name.decode()} already exists"))
        for key in owned.pop(library.name, ()):
            del functions[key]
        for name in library.functions:
            if name.lower() in functions:
                raise Refused(Error(f"ERR Function {name.decode()} already exists"))
            functions[name.lower()] = library.name
            owned[library.name].append(name.lower())
        texts[library.name] = library.text
    store.replace_libraries(texts, functions)

"""The scripts and function libraries that the cluster knows. They are part of the replicated state.

A client sends the text of a script once, with EVAL or SCRIPT LOAD. Later it sends only the SHA-1 of the text, with
EVALSHA. Every member must give the same answer to an EVALSHA, also after a failover. So the texts are kept here, and
not in a cache of each member. The translated programs are such a cache: see `redis/scripting/host.py`.

Scripts from SCRIPT LOAD stay until SCRIPT FLUSH. Some applications write their arguments into the text of EVAL, so that
each call brings a new script. Of those, only the EVALED_MAX scripts stay that were used last.
"""

from collections.abc import Iterator
from hashlib import sha256
from itertools import islice
from typing import Final

import msgspec

from raftkv.commands.refusals import Refused
from raftkv.commands.replies import Error

EVALED_MAX: Final = 500
"""How many scripts from EVAL are kept."""
SCRIPT_BYTES_MAX: Final = 256 * 1024
"""The longest script or library. Translating one takes up to a second."""
SCRIPTS_BYTES_MAX: Final = 64 * 1024 * 1024
"""How many bytes the scripts of SCRIPT LOAD may have together. The same limit holds for libraries, and for the scripts
of EVAL."""
STEPS_MAX: Final = 5_000_000
"""The steps that a script begins with (`scripting/allowance.py`), unless `script-steps-max` is set."""
FIRST_STEPS_MAX: Final = 500_000
"""The same before LONG_SCRIPTS_SINCE. Snapshots of these versions do not tell whether this very number was set."""

_UNCONFIRMED_SPARE: Final = 1000
"""How many more names `ScriptStore.unconfirmed` may have than there are libraries."""

_STORE_FULL: Final = Error(
    f"ERR the scripts have more than {SCRIPTS_BYTES_MAX} bytes together; SCRIPT FLUSH or FUNCTION DELETE frees room"
)


class StoredScript(msgspec.Struct, array_like=True, frozen=True):
    """A script or library in a snapshot. origin: "eval", "load" or "function". name: SHA-1 or name of the library."""

    origin: str
    name: bytes
    text: bytes


class ScriptStore:
    """The script cache and the function libraries.

    evaled: SHA-1 in lower case -> text, for scripts from EVAL. The one that was used last is the last one.
    loaded: the same, for scripts from SCRIPT LOAD.
    libraries: name -> text of each function library.
    functions: name of a function in lower case -> name of its library.
    steps_max: how many steps a script may take (raftkv/lua/values.py). None: the default of the version in force.
    generation: counts the flushes of a sharded cluster (`sharding/scripts/entries.py`).
    unconfirmed: the names of recently changed libraries, for `sharding/scripts/libraries.py`. Not part of the state.
    """

    __slots__ = (
        "_digested",
        "_evaled_bytes",
        "_library_bytes",
        "_loaded_bytes",
        "evaled",
        "functions",
        "generation",
        "libraries",
        "loaded",
        "steps_max",
        "unconfirmed",
    )

    def __init__(self) -> None:
        self.steps_max: int | None = None
        self.libraries: dict[bytes, bytes] = {}
        self.functions: dict[bytes, bytes] = {}
        self.unconfirmed: dict[bytes, None] = {}
        self._library_bytes = 0
        self._digested: tuple[dict[bytes, bytes] | None, bytes] = None, b""
        self.generation = 0
        self.flush()

    def flush(self) -> None:
        """Forget all scripts. The libraries stay."""
        self.evaled: dict[bytes, bytes] = {}
        self.loaded: dict[bytes, bytes] = {}
        self._evaled_bytes = self._loaded_bytes = 0

    def use_generation(self, generation: int) -> None:
        if generation != self.generation:
            self.generation = generation
            self.flush()

    @property
    def scripts_bytes(self) -> int:
        """The size of all scripts, without the libraries."""
        return self._evaled_bytes + self._loaded_bytes

    @property
    def libraries_bytes(self) -> int:
        return self._library_bytes

    @property
    def libraries_digest(self) -> bytes:
        if self._digested[0] is not self.libraries:
            self._digested = self.libraries, sha256(msgspec.msgpack.encode(sorted(self.libraries.items()))).digest()
        return self._digested[1]

    def find(self, sha: bytes) -> bytes | None:
        """Return the text of a script. This changes nothing."""
        text = self.loaded.get(sha)
        return self.evaled.get(sha) if text is None else text

    def use(self, sha: bytes) -> bytes | None:
        """Return the text of a script that is about to run. It now is the one that was used last."""
        text = self.evaled.pop(sha, None)
        if text is None:
            return self.loaded.get(sha)
        self.evaled[sha] = text
        return text

    def is_far_from_eviction(self, sha: bytes) -> bool:
        """Whether the script is cached, and will stay so for a while even without `use`."""
        return sha in self.loaded or sha in islice(reversed(self.evaled), EVALED_MAX // 2)

    def has_room_for(self, text: bytes) -> bool:
        """Whether `add_evaled` would evict nothing."""
        return len(self.evaled) < EVALED_MAX and self._evaled_bytes + len(text) <= SCRIPTS_BYTES_MAX

    def add_evaled(self, sha: bytes, text: bytes) -> None:
        """Keep a new script from EVAL, and forget the one that has not been used for the longest time."""
        self.evaled[sha] = text
        self._evaled_bytes += len(text)
        while len(self.evaled) > EVALED_MAX or self._evaled_bytes > SCRIPTS_BYTES_MAX:
            self._evaled_bytes -= len(self.evaled.pop(next(iter(self.evaled))))

    def add_loaded(self, sha: bytes, text: bytes) -> None:
        """Keep a script from SCRIPT LOAD. Raises Refused if there is no room."""
        if sha in self.loaded:
            return
        if self._loaded_bytes + len(text) > SCRIPTS_BYTES_MAX:
            raise Refused(_STORE_FULL, is_limit=True)
        self._evaled_bytes -= len(self.evaled.pop(sha, b""))
        self.loaded[sha] = text
        self._loaded_bytes += len(text)

    def replace_libraries(self, libraries: dict[bytes, bytes], functions: dict[bytes, bytes]) -> None:
        """Set all libraries and functions. Raises Refused if there is no room."""
        size_bytes = sum(map(len, libraries.values()))
        if size_bytes > max(SCRIPTS_BYTES_MAX, self._library_bytes):
            raise Refused(_STORE_FULL, is_limit=True)
        self._note_changes(libraries)
        self.libraries, self.functions, self._library_bytes = libraries, functions, size_bytes

    def _note_changes(self, libraries: dict[bytes, bytes]) -> None:
        for name, _ in self.libraries.items() ^ libraries.items():
            self.unconfirmed.pop(name, None)
            self.unconfirmed[name] = None
        excess = len(self.unconfirmed) - len(libraries) - _UNCONFIRMED_SPARE
        for name in list(islice(self.unconfirmed, max(0, excess))):
            del self.unconfirmed[name]

    # Snapshots

    @property
    def stored_steps_max(self) -> int:
        """Return `steps_max` as a snapshot stores it. There, FIRST_STEPS_MAX stands for the default, and is negative if
        it was set."""
        return -FIRST_STEPS_MAX if self.steps_max == FIRST_STEPS_MAX else self.steps_max or FIRST_STEPS_MAX

    def restore_steps_max(self, stored: int) -> None:
        self.steps_max = None if stored == FIRST_STEPS_MAX else abs(stored)

    def stored(self) -> Iterator[StoredScript]:
        """Yield everything for a snapshot or a digest, in an order that all members have."""
        for origin, texts in (("eval", self.evaled), ("load", self.loaded), ("function", self.libraries)):
            for name, text in list(texts.items()):
                yield StoredScript(origin, name, text)
        for function, library in list(self.functions.items()):
            yield StoredScript("name", function, library)
        if self.generation:
            yield StoredScript("generation", b"", b"%d" % self.generation)

    def restore(self, stored: StoredScript) -> None:
        """Take back what `stored` has yielded."""
        if stored.origin == "eval":
            self.add_evaled(stored.name, stored.text)
        elif stored.origin == "load":
            self.loaded[stored.name] = stored.text
            self._loaded_bytes += len(stored.text)
        elif stored.origin == "function":
            self.libraries[stored.name] = stored.text
            self._library_bytes += len(stored.text)
        elif stored.origin == "generation":
            self.generation = int(stored.text)
        else:
            self.functions[stored.name] = stored.text

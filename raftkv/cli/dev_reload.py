"""The file watcher of ``raftkv dev --reload``. `local_cluster.py` restarts the members."""

import importlib.util
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from pathlib import Path

import trio
import watchfiles

from raftkv.errors import InvalidRequest

WAIT_MS = 200
"""How long the watcher's thread may delay a cancellation."""


def source_directories(names: Iterable[str]) -> list[Path]:
    """Return the current directory, and those of the packages in `names` (``module:name``). Imports none of them."""
    found = {Path.cwd()}
    for name in names:
        module, is_custom, _ = name.partition(":")
        package = module.partition(".")[0]
        spec = importlib.util.find_spec(package) if is_custom and package else None
        if spec is not None and spec.submodule_search_locations:
            found.update(map(Path, spec.submodule_search_locations))
        elif spec is not None and spec.has_location and spec.origin:
            found.add(Path(spec.origin).parent)
    return sorted(each for each in found if each.is_dir() and found.isdisjoint(each.parents))


async def watch_sources(directories: Sequence[Path], on_saved: Callable[[str], None]) -> None:
    """Call `on_saved` with the name of a Python file whenever some have changed. Raises InvalidRequest."""
    # `watchfiles.awatch` uses anyio, which does not work with all versions of trio that raftkv supports.
    python_files = watchfiles.PythonFilter()  # as `watch_filter`, it would keep the thread while other files change
    saves = _changes_in(directories)
    try:
        while True:
            changes = await trio.to_thread.run_sync(saves.__next__)
            paths = sorted(path for change, path in changes if python_files(change, path))
            for path in paths:
                _drop_bytecode(path)
            if paths:
                on_saved(Path(paths[0]).name)
    except OSError as error:
        raise InvalidRequest(f"--reload cannot watch the files: {error}. Start it in a smaller directory") from error


def _changes_in(directories: Sequence[Path]) -> Iterator[set[tuple[watchfiles.Change, str]]]:
    while True:
        try:
            yield from watchfiles.watch(
                *directories,
                watch_filter=None,
                rust_timeout=WAIT_MS,
                yield_on_timeout=True,
                ignore_permission_denied=True,
            )
        except RuntimeError as error:
            if "decode path" not in str(error):  # a file name that is not UTF-8 ends the watcher
                raise OSError(str(error)) from error
            yield set()


def _drop_bytecode(source: str) -> None:
    """Python would take it for current after an edit that keeps the file's size, within the same second."""
    with suppress(OSError):
        Path(importlib.util.cache_from_source(source)).unlink()

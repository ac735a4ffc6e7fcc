"""Contains the panics of libraries that are written in Rust (obstore, pyrage).

A panic reaches Python as a `PanicException`. That is no `Exception`, so it would pass every handler and end the member.
"""

import errno
from collections.abc import Iterator
from contextlib import contextmanager


class LibraryPanic(OSError):
    """A library has failed. This says nothing about the data that it was given."""


@contextmanager
def panics_contained(library: str) -> Iterator[None]:
    """Raise a panic in the block as `LibraryPanic`."""
    try:
        yield
    except BaseException as error:
        # Each library has a class of its own with this name, and none can be imported.
        if type(error).__name__ != "PanicException":
            raise
        first_line = str(error).partition("\n")[0]
        raise LibraryPanic(errno.EIO, f"internal error in {library}: {first_line}", library) from error

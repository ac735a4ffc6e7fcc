"""``raftkv check-code`` for tests."""

import os
from collections.abc import Callable, Sequence

from raftkv.archive.code_check import CodeCheck
from raftkv.archive.recordings import recordings_at
from raftkv.errors import ConfigError
from raftkv.machine.interface import StateMachine
from raftkv.redis.extensions.extension import Extension
from raftkv.server.embed import machine_factory
from raftkv.server.machine_loading import make_machine
from raftkv.settings import Settings
from raftkv.storage.encryption import secret_keys
from raftkv.storage.fetcher import Fetcher
from raftkv.storage.stores import is_url, without_end_slash


def check_code(
    source: str | os.PathLike[str],
    machine: str | Callable[[], StateMachine] = "redis",
    *,
    extensions: Sequence[Extension | str] = (),
    key_file: str | os.PathLike[str] | None = None,
) -> list[str]:
    """Try code on a backup, an archive or a stopped member's data directory, as ``raftkv check-code`` does. It changes
    nothing, and runs no effects. Raises AssertionError if the code is not safe, and otherwise returns the warnings.

    machine, extensions: as for `raftkv.open_server`, but not an instance.
    key_file: the secret key of an encrypted backup or archive.
    """
    if isinstance(machine, StateMachine):
        raise ConfigError("check_code", "machine", machine, "pass its class, or a function that makes one")
    make, settings = machine_factory(machine, Settings(), extensions)

    def make_with(recorded: dict[str, object]) -> StateMachine:
        return make_machine(settings, recorded, extensions) if isinstance(machine, str) else make()

    path = without_end_slash(os.fspath(source))
    files = Fetcher(secret_keys(os.fspath(key_file)) if key_file else ())
    try:
        is_folder = bool(files.store(path).list(path)) if is_url(path) else os.path.isdir(path)
        checks = [CodeCheck(files, each, make_with) for each in recordings_at(files, path, is_folder=is_folder)]
    finally:
        files.drop_copy()
    if problems := [text for each in checks for text in each.problems]:
        raise AssertionError(f"the code is not safe for {path}: {'; '.join(problems)}")
    return [text for each in checks for text in each.warnings]

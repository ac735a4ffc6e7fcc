"""The errors for Redis's files that prevent a start. Each indented line is a command that can be pasted."""

from __future__ import annotations

import os.path
import shlex
from collections.abc import Iterable, Mapping

from raftkv.cli.redis_server.data.persistence import UNFINISHED_EXPORT, Persistence
from raftkv.datadir.redis_files.cleanup import SET_ASIDE_DIRECTORY, set_aside_path
from raftkv.datadir.redis_files.rules import FileAction, FoundFile
from raftkv.errors import YourFault
from raftkv.storage.files import Files


def check_names(persistence: Persistence, data_dir: str) -> None:
    """Raise YourFault if a name has two meanings. The member's own data could then be set aside."""
    own = (persistence.path(SET_ASIDE_DIRECTORY), persistence.path(UNFINISHED_EXPORT), data_dir)
    for path in persistence.paths:
        if any(os.path.commonpath((path, each)) == path for each in own):
            raise YourFault(
                f"{path} has another use already. Give dbfilename, appenddirname and appendfilename names of their own"
            )


def check_actions(
    actions: Mapping[FoundFile, FileAction], persistence: Persistence, data_dir: str, *, founds_alone: bool
) -> None:
    """Raise YourFault if one of the actions is a refusal."""
    paths = [file.path for file in actions]
    if FileAction.REFUSE_APPEND_ONLY in actions.values():
        raise YourFault(
            f"Redis's data is in {' and '.join(paths)}, but appendonly is no. Nothing was changed.\n"
            "To import it, start with --appendonly yes.\n"
            f"To start empty, run this, and start again:\n{_move_command(paths)}"
        )
    if FileAction.REFUSE_NOT_ALONE in actions.values():
        raise YourFault(
            f"Redis's data is in {' and '.join(paths)}, but only a member that founds a cluster alone imports it."
            " Nothing was changed.\n"
            "To import it, start without cluster-join, cluster-members and cluster-wait, and let the others join.\n"
            f"To start without it, run this, and start again:\n{_move_command(paths)}"
        )
    if unknown := [file for file, action in actions.items() if action is FileAction.REFUSE_CONFLICT]:
        theirs = [file.path for file in unknown]
        ours = [*(path for path in paths if path not in theirs), data_dir]
        needs_flag = not persistence.appendonly and all(file.is_append_only for file in unknown)
        how = ("" if founds_alone else " as the only member of a new cluster") + " with --appendonly yes" * needs_flag
        raise YourFault(
            f"There is data of raftkv in {data_dir}, and other data in {' and '.join(theirs)}: Redis has run here, or"
            " a dump was put here. Nothing was changed.\n"
            f"To keep raftkv's data, run this, and start again:\n{_move_command(theirs)}\n"
            f"To keep the other data, run this, and start again{how}:\n{_move_command(ours)}"
        )


def incomplete_import(source: str, missing: Iterable[str], persistence: Persistence, port: int) -> YourFault:
    files = Files()
    listed = "".join(f"- {each}\n" for each in missing)
    return YourFault(
        f"{source} cannot be imported whole. Nothing was changed. These would be missing:\n{listed}"
        f"To do without them, run this, and start again:\n{_move_command(persistence.present_paths(files))}\n"
        "Then import the rest, with --password if the server has one:\n"
        f"    raftkv import {shlex.quote(set_aside_path(files, source))} --at :{port}"
    )


def _move_command(paths: Iterable[str]) -> str:
    targets = {path: set_aside_path(Files(), path) for path in paths}
    commands = [["mkdir", "-p", *sorted({os.path.dirname(target) for target in targets.values()})]]
    commands += [["mv", path, target] for path, target in targets.items()]
    return "    " + " && ".join(map(shlex.join, commands))

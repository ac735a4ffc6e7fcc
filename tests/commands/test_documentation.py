"""The data files that document the built-in commands."""

from pathlib import Path

import msgspec
import pytest

from raftkv.commands import documentation
from raftkv.frontend.local_commands import LOCAL_COMMANDS
from raftkv.redis.registry import COMMANDS
from raftkv.replica.system.commands import SYSTEM_COMMANDS


def test_commands_and_blocks_belong_together() -> None:
    tables = (COMMANDS, LOCAL_COMMANDS, SYSTEM_COMMANDS)
    specs = [each for table in tables for spec in table.values() for each in (spec, *spec.subcommands)]
    general = {spec.name for spec in specs if spec.type_docs is None}
    assert general == documentation.general_docs().blocks.keys(), "each command has a block in raftkv/commands/docs/"
    assert all(spec.docs.facts(spec.name)["since"] for spec in specs)


def test_every_file_is_read() -> None:
    files = Path(documentation.__file__).with_name("docs").iterdir()
    assert sorted(path.stem for path in files) == documentation._FILES.split()


def test_documentation_that_is_given_wins() -> None:
    spec = msgspec.structs.replace(COMMANDS[b"get"], summary="My own")
    assert (spec.summary, spec.complexity) == ("My own", "O(1)")


@pytest.mark.parametrize("syntax", ["key [a b]", "key [NX", "(a b", "a) b", "a | b", "... key"])
def test_a_wrong_syntax_is_refused(syntax: str) -> None:
    with pytest.raises(ValueError, match="syntax"):
        documentation.arguments_in(syntax)

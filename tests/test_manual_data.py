"""The examples and the guides can be followed in any order, because different clusters never share a data directory."""

import re
from collections import defaultdict
from pathlib import Path

import pytest

ROOT = Path(__file__).parent.parent
COMMAND = re.compile(r"(?:raftkv dev|make run)\b[^`#\n]*")
DIRECTORY = re.compile(r"(?:--data |DATA=)([\w/.-]+)")
BINDING_FLAG = re.compile(r"--(?:machine|extension|shards|members|base-port|peer-base-port) [\w.:]*\w")
"""A data directory keeps what these flags chose at its first start."""


def shared_directories(text: str) -> dict[str, set[str]]:
    """Return each directory that the commands in `text` use for several clusters, with the flags of those."""
    clusters = defaultdict(set)
    for command in COMMAND.findall(text):
        if "--temp" not in command:
            [directory] = DIRECTORY.findall(command) or ["data"]
            clusters[directory].add(" ".join(sorted(BINDING_FLAG.findall(command))))
    return {directory: flags for directory, flags in clusters.items() if len(flags) > 1}


def test_each_cluster_of_the_manual_has_its_own_directory() -> None:
    pages = [page for page in ROOT.glob("docs/**/*.md") if page.parent.name != "decisions"]
    files = [ROOT / "README.md", *pages, *ROOT.glob("examples/**/*.py")]
    assert shared_directories("".join(path.read_text("utf-8") for path in files)) == {}, "add --temp or --data"


@pytest.mark.parametrize(
    ("text", "shared"),
    [
        ("`make run`, then `raftkv dev --extension a:a`", ["data"]),
        ('raftkv dev\nmake run ARGS="--shards 2"', ["data"]),
        ("raftkv dev --machine a:A --data x\nraftkv dev --data x --machine b:B", ["x"]),
        ('raftkv dev\nraftkv dev --temp --machine a:A\nmake run DATA=x ARGS="--shards 2"', []),
    ],
)
def test_a_shared_directory_is_found(text: str, shared: list[str]) -> None:
    assert list(shared_directories(text)) == shared

"""The manual is true where a program can check it: its links, the files that it names, and its lists."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from raftkv.wire.peer import PeerMessage
from tests.support.surface import REDIS_MACHINE, WHOLE_MODULES

ROOT = Path(__file__).parent.parent
PAGES = sorted([*ROOT.glob("*.md"), *ROOT.glob("docs/**/*.md"), *ROOT.glob("benchmarks/*.md")])
SOURCES = sorted(path for top in ("raftkv", "tests", "benchmarks", "examples") for path in (ROOT / top).rglob("*.py*"))
SOURCES = [path for path in SOURCES if path.suffix in (".py", ".pyx")]
EXAMPLES = {"votes.py", "compiled_NAME.pyx"}


def page(name: str) -> str:
    return (ROOT / "docs" / name).read_text("utf-8")


def anchors(path: Path) -> set[str]:
    titles = re.findall(r"(?m)^#+ (.*)", path.read_text("utf-8"))
    return {re.sub(r"[^\w -]", "", title.lower()).replace(" ", "-") for title in titles}


def test_all_links_lead_somewhere() -> None:
    broken = []
    for path in PAGES:
        for name, anchor in re.findall(r"\]\((?!\w+:)([^)#\s]*)#?([^)\s]*)\)", path.read_text("utf-8")):
            target = path.parent / name if name else path
            if not target.exists() or (anchor and anchor not in anchors(target)):
                broken.append(f"{path.relative_to(ROOT)}: {name}#{anchor}")
    assert broken == []


@pytest.mark.slow
def test_all_files_that_pages_and_comments_name_exist() -> None:
    """A name may leave out the first folders."""
    parts = [path.relative_to(ROOT).parts for path in (*SOURCES, *ROOT.glob("*.py"))]
    known = EXAMPLES | {"/".join(each[start:]) for each in parts for start in range(len(each))}
    missing = [
        f"{path.relative_to(ROOT)}: {name}"
        for path in (*PAGES, *SOURCES)
        for name in re.findall(r"(?<![\w/.*{}-])(?:\w+/)+\w+\.pyx?\b|(?<=`)\w+\.pyx?(?=`)", path.read_text("utf-8"))
        if name not in known and path.name != "test_architecture.py"  # its faulty examples have no files
    ]
    assert missing == []


def test_the_index_has_all_decisions() -> None:
    listed = set(re.findall(r"\]\((\d{4}-[\w-]+\.md)\)", page("decisions/README.md")))
    assert listed == {path.name for path in ROOT.glob("docs/decisions/0*.md")}


def test_the_page_about_the_protocol_has_all_messages() -> None:
    listed = dict(re.findall(r"(?m)^\| `(\w+)` \| (\d+) \|", page("internals/peer-protocol.md")))
    assert listed == {kind.__name__: str(kind.__struct_config__.tag) for kind in PeerMessage.__args__}


def test_the_page_about_releases_has_all_public_modules() -> None:
    public = {name for name in (*WHOLE_MODULES, *REDIS_MACHINE) if not name.startswith("raftkv.machines.")}
    assert set(re.findall(r"`(raftkv\.[\w.]+)`", page("reference/releases.md"))) == {*public, "raftkv.config"}

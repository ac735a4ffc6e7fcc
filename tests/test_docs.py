"""The manual is true where a program can check it: its links, the files that it names, and its lists."""

import re
from importlib.metadata import version
from pathlib import Path

import pytest

from benchmarks import distance, memory_table, replacing_redis, restarts, saves, search_table, shard_table
from benchmarks import pages as benchmark
from benchmarks.plot import fingerprint
from benchmarks.samples import Result
from benchmarks.selection import publishable
from benchmarks.service import tables as service_tables
from docs import references
from raftkv.wire.peer import PeerMessage
from tests.integration.site import Section
from tests.support.releases import RELEASES

ROOT = Path(__file__).parent.parent
PAGES = sorted([*ROOT.glob("*.md"), *ROOT.glob("docs/**/*.md"), *ROOT.glob("benchmarks/*.md")])
SOURCES = sorted(path for top in ("raftkv", "tests", "benchmarks", "examples") for path in (ROOT / top).rglob("*.p*"))
SOURCES = [path for path in SOURCES if path.suffix in (".py", ".pyx", ".pxi")]
DEPLOYMENT = sorted(path for top in ("deploy", "conf", ".ci") for path in (ROOT / top).rglob("*") if path.is_file())
BENCHMARKS = (
    benchmark,
    distance,
    memory_table,
    replacing_redis,
    restarts,
    saves,
    search_table,
    service_tables,
    shard_table,
)
EXAMPLES = {"votes.py", "kv.py", "store.py", "compiled/NAME.pyx"}


def page(name: str) -> str:
    return (ROOT / "docs" / name).read_text("utf-8")


def headings(path: Path) -> list[str]:
    prose = re.sub(r"(?s)```.*?```", "", path.read_text("utf-8"))
    return re.findall(r"(?m)^#+ (.*)", prose)


def anchors(path: Path) -> set[str]:
    return {re.sub(r"[^\w -]", "", title.lower()).replace(" ", "-") for title in headings(path)}


def dead_references(text: str) -> list[str]:
    """A message refers to a page by its path, and to a section by an anchor or by a quoted heading next to the path."""
    pattern = r"""(?:'([A-Z][^'\n]*)' in )?\b(docs/[\w/-]+\.md)(?:#([\w-]+)|, \\?"([^"\\\n]+))?"""
    dead = []
    for reference in re.finditer(pattern, text):
        heading_before, name, anchor, heading_after = reference.groups()
        heading, target = heading_before or heading_after, ROOT / name
        if not target.exists():
            dead.append(name)
        elif anchor and anchor not in anchors(target):
            dead.append(f"{name}#{anchor}")
        elif heading and heading not in headings(target):
            dead.append(f"{name}: {heading}")
    return dead


def test_all_links_lead_somewhere() -> None:
    broken = []
    for path in PAGES:
        for name, anchor in re.findall(r"\]\((?!\w+:)([^)#\s]*)#?([^)\s]*)\)", path.read_text("utf-8")):
            target = path.parent / name if name else path
            if not target.exists() or (anchor and anchor not in anchors(target)):
                broken.append(f"{path.relative_to(ROOT)}: {name}#{anchor}")
    assert broken == []


@pytest.mark.long
def test_all_files_that_pages_and_comments_name_exist() -> None:
    """A name may leave out the first folders."""
    parts = [path.relative_to(ROOT).parts for path in (*SOURCES, *ROOT.glob("*.py"), *ROOT.glob("docs/*.py"))]
    known = EXAMPLES | {"/".join(each[start:]) for each in parts for start in range(len(each))}
    missing = [
        f"{path.relative_to(ROOT)}: {name}"
        for path in (*PAGES, *SOURCES)
        for name in re.findall(r"(?<![\w/.*{}-])(?:\w+/)+\w+\.pyx?\b|(?<=`)\w+\.pyx?(?=`)", path.read_text("utf-8"))
        if name not in known and path.name != "test_architecture.py"  # its faulty examples have no files
    ]
    assert missing == []


@pytest.mark.slow
def test_errors_alerts_and_the_chart_refer_to_pages_that_exist() -> None:
    files = [*SOURCES, *DEPLOYMENT, ROOT / "Makefile", ROOT / "pyproject.toml"]
    dead = [f"{path}: {each}" for path in files for each in dead_references(path.read_text("utf-8"))]
    assert dead == []


@pytest.mark.parametrize(
    "form", ["{}/gone.md", "{}/ARCHITECTURE.md#gone", "'Gone' in {}/ARCHITECTURE.md", r"{}/ARCHITECTURE.md, \"Gone\""]
)
def test_a_dead_reference_is_found(form: str) -> None:
    assert len(dead_references(form.format("docs"))) == 1


def test_no_published_benchmark_is_more_than_one_version_behind() -> None:
    """A change publishes the table that it outdates, and the release procedure repeats the others."""
    measured = {each.PUBLISHED.name: Result.read(ROOT / each.PUBLISHED).conditions["raftkv"] for each in BENCHMARKS}
    versions, builds = zip(*(text.split(" ", 1) for text in measured.values()), strict=True)
    known = [*RELEASES, version("raftkv")]
    ages = [known.index(each) for each in versions]
    assert max(ages) - min(ages) <= 1, measured
    assert len(set(builds)) == 1, measured


def test_tables_and_charts_match_the_published_benchmark() -> None:
    """`python -m benchmarks.pages` and `--update-docs` of the other benchmarks regenerate them."""
    result = Result.read(ROOT / benchmark.PUBLISHED)
    assert publishable(result) == result
    text = "".join((ROOT / path).read_text("utf-8") for path in benchmark.PAGES)
    blocks = {}
    for each in BENCHMARKS:
        blocks |= each.blocks(Result.read(ROOT / each.PUBLISHED))
    assert set(benchmark.BLOCK.findall(text)) == set(blocks)
    assert benchmark.with_blocks(text, blocks) == text
    for path, chart in benchmark.charts(result).items():
        assert path.name in text
        assert fingerprint(chart) in (ROOT / path).read_text("utf-8")


@pytest.mark.long
def test_the_generated_references_are_current() -> None:
    outdated = [path.name for path, text in references.pages().items() if path.read_text("utf-8") != text]
    assert outdated == [], "run `make fix`"


def test_the_index_has_all_decisions() -> None:
    listed = set(re.findall(r"\]\(([\w-]+\.md)\)", page("decisions/README.md")))
    assert listed == {path.name for path in ROOT.glob("docs/decisions/*.md")} - {"README.md"}


def test_the_page_about_the_protocol_has_all_messages() -> None:
    listed = dict(re.findall(r"(?m)^\| `(\w+)` \| (\d+) \|", page("internals/peer-protocol.md")))
    assert listed == {kind.__name__: str(kind.__struct_config__.tag) for kind in PeerMessage.__args__}


def test_the_table_of_releases_is_that_of_the_tests() -> None:
    rows = ["| {} | `{}` | {} | {} | {} |".format(version, *release) for version, release in RELEASES.items()]
    assert re.findall(r"(?m)^\| \d.*", Section("operations/upgrades.md#Supported versions").text) == rows

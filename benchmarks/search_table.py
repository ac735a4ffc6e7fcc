"""The manual's table of search figures. Each sample has the figures of one workload of `benchmarks.search`."""

from pathlib import Path
from typing import Final

from benchmarks import pages
from benchmarks.peers.base import CHECKOUT
from benchmarks.samples import Result, rounded

PUBLISHED: Final = Path("benchmarks/published_search.json")
CONDITIONS: Final = ("CPU", "raftkv", "Python", "Python build", "Documents")
PEERS: Final = ("numpy", "tantivy", "SQLite FTS5")

COLUMNS: Final = {
    "Build, per document": ("build, per document", "µs"),
    "Additional time per write": ("write, additional cost of the index", "µs"),
    "Memory (RSS) per document": ("memory of the index, per document", "bytes"),
}
INDEXES: Final = {"tags": "A tag and a number", "texts": "A text of 50 words", "vectors": "A vector of 768 dimensions"}
QUERIES: Final = {
    "The newest of 20 documents with a tag": ("tags", "newest of a tag's 20 documents"),
    "Texts ranked by three words with BM25": ("texts", "BM25 of three words"),
    "The 10 nearest vectors": ("vectors", "nearest 10"),
    "The same among the 1% with a tag": ("vectors", "nearest 10 of 1%"),
}


def blocks(result: Result) -> dict[str, str]:
    figures = {sample.load: sample.values for sample in result.samples}
    indexes = [[title, *_index_cells(figures[workload])] for workload, title in INDEXES.items()]
    queries = [[title, *_query_cells(figures[workload], name)] for title, (workload, name) in QUERIES.items()]
    parts = [
        pages.markdown(["Index", *COLUMNS, "Longest pause"], indexes),
        pages.markdown(["Query", "raftkv", "For comparison"], queries),
        pages.condition_list(result, CONDITIONS),
    ]
    return {"search": "\n\n".join(parts)}


def _index_cells(figures: dict[str, float]) -> list[str]:
    costs = [f"{rounded(figures[f'{name}, {unit}'])} {unit}" for name, unit in COLUMNS.values()]
    pause_ms = max(figure for name, figure in figures.items() if name.endswith("longest pause, ms"))
    return [*costs, f"{rounded(pause_ms)} ms"]


def _query_cells(figures: dict[str, float], query: str) -> list[str]:
    times = {
        who: f"{rounded(time_us / 1000)} ms"
        for who in ("raftkv", *PEERS)
        if (time_us := figures.get(f"{query}: {who}, µs")) is not None
    }
    ours = times.pop("raftkv")
    return [ours, "; ".join(f"{who}: {time}" for who, time in times.items())]


def publish(result: Result) -> None:
    pages.write_blocks(blocks(result))
    result.write(CHECKOUT / PUBLISHED)

"""Measures search in a real member, beside SQLite FTS5, tantivy and bare numpy in this process::

    python -m benchmarks.search --documents 100000

Times are CPU times per operation, with pipelines. The cost of an index is the difference to the same writes without
it. A pause is the CPU time that the member's main thread spends while a PING waits, so it includes garbage collection.
"""

import sqlite3
import tempfile
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack, closing, contextmanager
from itertools import islice
from pathlib import Path
from statistics import median
from typing import Annotated, Any, Final

import hiredis
import numpy as np
import typer

from benchmarks import search_table
from benchmarks.conditions import conditions
from benchmarks.extensions import start
from benchmarks.resp import RespClient, pack
from benchmarks.samples import Result, Sample
from raftkv.extensions.search.model import INDEXES_MAX

DIMENSIONS: Final = 768
VOCABULARY: Final = 30_000
QUERIES: Final = 200
TURNS: Final = 7
PEER_DOCUMENTS_MAX: Final = 200_000
"""With more texts, the peers would take most of the time."""
PIPELINE: Final = 100
PING_INTERVAL_S: Final = 0.01
PATIENT: Final = ("TIMEOUT", 600_000)
NO_SNAPSHOTS: Final = (f"--snapshot-log-bytes-max={2**40}", f"--snapshot-log-entries-max={2**40}")
"""The CPU time of a snapshot would count for the operation that happens to run beside it."""

Command = tuple[str | bytes | int, ...]


def own_us(work: Callable[[], object], operations: int = 1) -> float:
    began_s = time.process_time()
    work()
    return (time.process_time() - began_s) / operations * 1e6


class Member:
    def __init__(self, stack: ExitStack) -> None:
        self.figures: dict[str, float] = {}
        self._process = start(stack, "", *NO_SNAPSHOTS).process
        port = int(self._process.argv[self._process.argv.index("--port") + 1])
        self._client = stack.enter_context(RespClient(port, timeout_s=600))
        self._pinger = stack.enter_context(RespClient(port, timeout_s=600))
        # The first index loads the libraries.
        self.cpu_us([("FT.CREATE", "first", "PREFIX", 1, "none", "SCHEMA", "t", "TEXT"), ("FT.SEARCH", "first", "x")])

    def show(self, name: str, figure: float, unit: str) -> None:
        self.figures[f"{name}, {unit}"] = round(figure, 2)
        typer.echo(f"  {name:52}{figure:12,.1f} {unit}")

    def cpu_us(self, commands: Iterable[Command]) -> float:
        """Return the CPU time of all commands together."""
        began_s = self._process.cpu_seconds()
        rest = iter(commands)
        while batch := list(islice(rest, PIPELINE)):
            self._client.send_packed(b"".join(pack(*command) for command in batch))
            for _ in batch:
                reply = self._client.reply()
                assert not isinstance(reply, hiredis.ReplyError), reply
        return (self._process.cpu_seconds() - began_s) * 1e6

    @contextmanager
    def pauses(self, name: str) -> Iterator[None]:
        schedule = Path(f"/proc/{self._process.pid}/schedstat")
        is_over = threading.Event()
        pauses_ns = [0]

        def ping() -> None:
            while not is_over.wait(PING_INTERVAL_S):
                began_ns = int(schedule.read_text().split()[0])
                self._pinger.command("PING")
                pauses_ns.append(int(schedule.read_text().split()[0]) - began_ns)

        thread = threading.Thread(target=ping)
        thread.start()
        try:
            yield
        finally:
            is_over.set()
            thread.join()
        self.show(f"{name}: longest pause", max(pauses_ns) / 1e6, "ms")

    def fill(self, schema: str, write: Callable[[int], Command], count: int) -> None:
        """Build the index from most documents, as after a restart, and then write the last fifth."""
        existing = count * 4 // 5
        wait = ("FT.SEARCH", "index", "*", "LIMIT", 0, 0, *PATIENT)
        empty_bytes = self._process.rss_bytes()
        with self.pauses("write without the index"):
            plain_us = self.cpu_us(map(write, range(existing))) / existing
        plain_bytes = self._process.rss_bytes()
        with self.pauses("build"):
            self.show(
                "build, per document", self.cpu_us([("FT.CREATE", "index", *schema.split()), wait]) / existing, "µs"
            )
        self.show("memory of the index, per document", (self._process.rss_bytes() - plain_bytes) / existing, "bytes")
        with self.pauses("write"):
            indexed_us = (self.cpu_us(map(write, range(existing, count))) + self.cpu_us([wait])) / (count - existing)
        self.show("write without the index", plain_us, "µs")
        self.show("write, additional cost of the index", indexed_us - plain_us, "µs")
        self.show("memory of data and index, per document", (self._process.rss_bytes() - empty_bytes) / count, "bytes")
        assert self._client.command(*wait) == [count]

    def search(self, name: str, queries: list[Command], **peers: Callable[[], object]) -> None:
        """Each peer answers the same queries. They take turns with the member, because a machine's speed varies."""
        commands = [("FT.SEARCH", "index", *query, *PATIENT) for query in queries]
        with self.pauses(name):
            self.cpu_us(commands)
        turns = [[self.cpu_us(commands), *map(own_us, peers.values())] for _ in range(TURNS)]
        for who, samples_us in zip(("raftkv", *peers), zip(*turns, strict=True), strict=True):
            self.show(f"{name}: {who}", median(samples_us) / len(queries), "µs")

    def drop(self, watch_s: float) -> None:
        with self.pauses("drop"):
            self.cpu_us([("FT.DROPINDEX", "index")])
            time.sleep(watch_s)


def tags(member: Member, count: int) -> None:
    def write(number: int) -> Command:
        document = f'{{"thread":"t{number % (count // 20)}","step":{number},"state":"{"x" * 960}"}}'
        return "JSON.SET", f"doc:{number}", "$", document

    member.fill("ON JSON SCHEMA $.thread AS thread TAG $.step AS step NUMERIC", write, count)
    newest = ("SORTBY", "step", "DESC", "LIMIT", 0, 1)
    member.search("newest of a tag's 20 documents", [(f"@thread:{{t{n}}}", *newest) for n in range(QUERIES)])
    member.search("newest of all documents", [("*", *newest)] * 5)
    with member.pauses("delete and compact"):
        member.cpu_us(("DEL", f"doc:{number}") for number in range(min(count, 100_000)) if number % 4)


def texts(member: Member, count: int) -> None:
    random = np.random.default_rng(1)
    letters = list("abcdefghijklmnopqrstuvwxyz")
    words = np.array(["".join(random.choice(letters, 7)) for _ in range(VOCABULARY)], object)
    zipf = 1 / np.arange(1, VOCABULARY + 1)
    bodies = [" ".join(row) for row in random.choice(words, (count, 50), p=zipf / zipf.sum())]
    queries = random.choice(words, (QUERIES // 10, 3), p=zipf / zipf.sum()).tolist()

    member.fill("SCHEMA body TEXT", lambda number: ("HSET", f"doc:{number}", "body", bodies[number]), count)
    ranked: list[Command] = [("|".join(query), "SCORER", "BM25STD", "NOCONTENT") for query in queries]
    peers = {}
    if count <= PEER_DOCUMENTS_MAX:
        measure_sqlite(member, bodies, queries)
        peers["tantivy"] = prepare_tantivy(member, bodies, queries)
    member.search("BM25 of three words", ranked, **peers)
    member.search("phrase", [(f'"{query[0]} {query[1]}"',) for query in queries[:5]])
    member.search("prefix and fuzzy term", [(f"{query[0][:3]}* | %{query[1]}%",) for query in queries[:5]])


def measure_sqlite(member: Member, bodies: list[str], queries: list[list[str]]) -> None:
    with closing(sqlite3.connect(":memory:", isolation_level=None)) as sqlite:
        sqlite.execute("CREATE VIRTUAL TABLE docs USING fts5(body, tokenize=porter)")
        insert = "INSERT INTO docs VALUES (?)"
        member.show("SQLite FTS5: write", own_us(lambda: sqlite.executemany(insert, zip(bodies)), len(bodies)), "µs")
        select = "SELECT rowid FROM docs WHERE docs MATCH ? ORDER BY rank LIMIT 10"
        spent_us = own_us(lambda: [sqlite.execute(select, [" OR ".join(query)]).fetchall() for query in queries])
        member.show("BM25 of three words: SQLite FTS5", spent_us / len(queries), "µs")


def prepare_tantivy(member: Member, bodies: list[str], queries: list[list[str]]) -> Callable[[], object]:
    import tantivy

    index = tantivy.Index(tantivy.SchemaBuilder().add_text_field("body", tokenizer_name="en_stem").build())

    def fill_tantivy() -> None:
        writer = index.writer(num_threads=1)
        for body in bodies:
            writer.add_document(tantivy.Document(body=body))
        writer.commit()
        writer.wait_merging_threads()
        index.reload()

    member.show("tantivy: write, with one commit for all", own_us(fill_tantivy, len(bodies)), "µs")
    return lambda: [index.searcher().search(index.parse_query(" ".join(query))) for query in queries]


def vectors(member: Member, count: int) -> None:
    matrix = np.random.default_rng(1).random((count, DIMENSIONS), np.float32)

    def write(number: int) -> Command:
        return "HSET", f"doc:{number}", "v", matrix[number].tobytes(), "g", number % 100

    def bare() -> Any:
        return np.argpartition(1 - np.einsum("ij,j->i", matrix, matrix[0]), 10)[:10]

    member.fill(f"SCHEMA g TAG v VECTOR FLAT 6 TYPE FLOAT32 DIM {DIMENSIONS} DISTANCE_METRIC COSINE", write, count)
    member.show("raw vector", matrix[0].nbytes, "bytes")
    options = ("PARAMS", 2, "q", matrix[0].tobytes(), "NOCONTENT", "DIALECT", 2)
    member.search("nearest 10 of 1%", [("@g:{7}=>[KNN 10 @v $q]", *options)] * 5)
    member.search("nearest 10", [("*=>[KNN 10 @v $q]", *options)], numpy=bare)


def indexes(member: Member, count: int) -> None:
    """Every write concerns as many indexes as a database can have."""
    names = ["index", *(f"index{number}" for number in range(INDEXES_MAX - 2))]
    writes = [("HSET", f"doc:{number}", "t", f"some words {number}") for number in range(count // len(names) + 1)]
    with member.pauses("create"):
        member.cpu_us(("FT.CREATE", name, "SCHEMA", "t", "TEXT") for name in names)
    with member.pauses("write"):
        for write in writes:  # backpressure would hold a pipeline of them beyond the request timeout
            member.cpu_us([write])
        member.cpu_us(("FT.SEARCH", name, "word", *PATIENT) for name in names)


WORKLOADS: Final = {"tags": tags, "texts": texts, "vectors": vectors, "indexes": indexes}


def published_conditions(documents: int, workloads: list[str]) -> dict[str, str]:
    """Refuse an incomplete run before it starts."""
    if missing := [name for name in search_table.INDEXES if name not in workloads]:
        raise typer.BadParameter(f"--update-docs also needs {', '.join(missing)}")
    with tempfile.TemporaryDirectory() as directory:
        found = conditions(Path(directory)) | {"Documents": f"{documents:,} in each index"}
    return {name: found[name] for name in (*search_table.CONDITIONS, "load average", "git commit", "time")}


def main(
    documents: Annotated[int, typer.Option(min=100)] = 100_000,
    only: Annotated[str, typer.Option(help="Workloads, separated by commas.")] = ",".join(WORKLOADS),
    drop_seconds: Annotated[float, typer.Option(help="How long to watch a drop, which frees memory later.")] = 8,
    update_docs: Annotated[bool, typer.Option("--update-docs", help="Publish the result in the manual.")] = False,
) -> None:
    """Print CPU time, memory and pauses. The workload `texts` needs tantivy, from the dependency group `bench`."""
    workloads = only.split(",")
    if not WORKLOADS.keys() >= set(workloads):
        raise typer.BadParameter(f"the workloads are {', '.join(WORKLOADS)}")
    result = Result(published_conditions(documents, workloads) if update_docs else {}, [])
    for name in workloads:
        typer.echo(f"{name}, {documents:,} documents")
        with ExitStack() as stack:
            member = Member(stack)
            WORKLOADS[name](member, documents)
            member.drop(drop_seconds)
        result.samples.append(Sample("raftkv", name, round=0, values=member.figures))
    if update_docs:
        search_table.publish(result)
        typer.echo(f"updated {search_table.PUBLISHED}, and the search figures of the manual")


if __name__ == "__main__":
    typer.run(main)

"""``python -m benchmarks.memory_table [OLD]``: bytes per key, and per element of collections, beside redis-server.

Each cell is the growth of resident memory directly after adding ELEMENTS elements, keys included, or the last four
fifths of the keys. Each row has new servers. raftkv has one member, with FLAGS. The tables for the manual need Redis 8
as the first redis-server on PATH.
"""

import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Annotated, Final

import typer

from benchmarks import pages
from benchmarks.conditions import conditions
from benchmarks.data_types import SECONDS_MAX, Run
from benchmarks.loadgen import Generator, GeneratorFailed, build
from benchmarks.peers.base import CHECKOUT, Peer
from benchmarks.resp import RespClient, pack
from benchmarks.samples import Result, Sample, Samples

PUBLISHED: Final = Path("benchmarks/published_memory.json")
CONDITIONS: Final = ("CPU", "raftkv", "Python", "Redis")

FLAGS: Final = ("--storage-log-cache-bytes-max=100000", f"--snapshot-log-bytes-max={2**40}")
"""The log cache and the buffers of a snapshot do not grow with the data, but would distort so small a measurement."""

ELEMENTS: Final = 200_000
SIZES: Final = (10, 100, 500, 5000, ELEMENTS)
ELEMENTS_PER_COMMAND: Final = 100
PIPELINE: Final = 100

TYPES: Final[dict[str, tuple[str, Callable[[int], str]]]] = {
    "Hash": ("HSET", lambda number: f"field:{number:08} value:{number:08}"),
    "Set": ("SADD", lambda number: f"member:{number:07}"),
    "Set of integers": ("SADD", lambda number: f"{1_000_000 + number}"),
    "Sorted set": ("ZADD", lambda number: f"{number} member:{number:07}"),
    "List": ("RPUSH", lambda number: f"value:{number:08}"),
    "Stream": ("XADD", lambda number: f"* field value:{number:08}"),
}
"""Row -> the command that adds elements, and the arguments for one of them."""

_SIX_FIELDS: Final = " ".join(f"field:{number} value:{number}" for number in range(6))
"""The load generator takes 16 words at most."""

SMALL_KEY: Final = "String of 3 bytes"
"""The row that the README shows."""

KEYS: Final = {
    SMALL_KEY: (1_000_000, "SET __key__ xxx"),
    "String of 3 bytes, with a TTL": (1_000_000, "SET __key__ xxx EX 86400"),
    "String of 100 bytes": (1_000_000, f"SET __key__ {'x' * 100}"),
    "Hash of seven fields, one value of 255 bytes": (200_000, f"HSET __key__ {_SIX_FIELDS} data {'x' * 255}"),
    "The same with 256 bytes, which unpacks it": (200_000, f"HSET __key__ {_SIX_FIELDS} data {'x' * 256}"),
}
"""Row -> the number of keys, and the command that adds one."""


def commands(row: str, size: int) -> Iterator[bytes]:
    name, element = TYPES[row]
    together = 1 if name == "XADD" else min(size, ELEMENTS_PER_COMMAND)
    for first in range(0, ELEMENTS, together):
        yield pack(name, f"{size}:{first // size:08}", *" ".join(map(element, range(first, first + together))).split())


def growth_bytes(peer: Peer, filling: list[bytes]) -> int:
    with RespClient(peer.main_port, SECONDS_MAX) as client:
        before = peer.processes[0].rss_bytes()
        for start in range(0, len(filling), PIPELINE):
            batch = filling[start : start + PIPELINE]
            client.send_packed(b"".join(batch))
            for _ in batch:
                if isinstance(reply := client.reply(), Exception):
                    raise GeneratorFailed(f"{peer.name} has replied {reply}")
        return peer.processes[0].rss_bytes() - before


def server_names(run: Run) -> list[str]:
    return ["redis", *("raftkv" if checkout is CHECKOUT else "old" for checkout in run.checkouts)]


def measure_keys(run: Run, row: str) -> Sample:
    """The first fifth of the keys does not count, because buffers grow with it, and dicts become tables."""
    count, command = KEYS[row]
    figures = []
    with run.servers(1, *FLAGS) as peers:
        for peer in peers:
            run.fill(peer.main_port, command, count // 5)
            before = peer.processes[0].rss_bytes()
            run.fill(peer.main_port, command, count)
            figures.append(round((peer.processes[0].rss_bytes() - before) / (count - count // 5), 1))
    return Sample(row, "key", 0, dict(zip(server_names(run), figures, strict=True)))


def measure(run: Run, row: str) -> Iterator[Sample]:
    with run.servers(1, *FLAGS) as peers:
        for size in SIZES:
            filling = list(commands(row, size))
            figures = [round(growth_bytes(peer, filling) / ELEMENTS, 1) for peer in peers]
            yield Sample(row, str(size), 0, dict(zip(server_names(run), figures, strict=True)))


def table(result: Result, name: str) -> str:
    cells = {(each.row, each.load): f"{each.values[name]:.0f} ({each.values['redis']:.0f})" for each in result.samples}
    lines = [[row, *(cells[row, str(size)] for size in SIZES)] for row in TYPES]
    return pages.markdown(["Elements per key", *(f"{size:,}" for size in SIZES)], lines)


def keys_table(result: Result, name: str) -> str:
    rows = [each for each in result.samples if each.row in KEYS]
    lines = [[each.row, f"{each.values[name]:,.0f}", f"{each.values['redis']:,.0f}"] for each in rows]
    return pages.markdown(["Bytes per key, with a name of 16 bytes", "raftkv", "Redis"], lines)


def blocks(result: Result) -> dict[str, str]:
    title = "Bytes per element, with those of Redis in parentheses:"
    parts = [keys_table(result, "raftkv"), title, table(result, "raftkv"), pages.condition_list(result, CONDITIONS)]
    [small] = Samples(result.samples).of(SMALL_KEY, "key")
    small_key = "A small key takes {raftkv:.0f} bytes of memory, and {redis:.0f} in Redis.".format_map(small.values)
    return {"memory": "\n\n".join(parts), "small_key": small_key}


def main(
    old: Annotated[
        Path | None, typer.Argument(help="A checkout of another version.", exists=True, file_okay=False)
    ] = None,
    update_docs: Annotated[bool, typer.Option(help="Write the tables into the manual.")] = False,
) -> None:
    """Measure the memory of keys and collections."""
    with tempfile.TemporaryDirectory() as scratch:
        about = conditions(Path(scratch))
        if update_docs and not (version := about["Redis"]).startswith("8."):
            raise typer.BadParameter(f"--update-docs needs Redis 8, but the first redis-server on PATH is {version}")
        run = Run(Generator(build(Path(scratch))), [old.resolve(), CHECKOUT] if old else [CHECKOUT], ELEMENTS)
        samples = [measure_keys(run, row) for row in KEYS] + [sample for row in TYPES for sample in measure(run, row)]
    result = Result(about, samples)
    typer.echo(blocks(result)["memory"])
    if old is not None:
        typer.echo(f"\nOLD:\n\n{keys_table(result, 'old')}\n\n{table(result, 'old')}")
    if update_docs:
        result.write(CHECKOUT / PUBLISHED)
        pages.write_blocks(blocks(result))


if __name__ == "__main__":
    typer.run(main)

"""``python -m benchmarks.memory_table [OLD]``: bytes per element of collections, by type and size, beside redis-server.

Each cell is the growth of resident memory directly after filling a new server, keys included. raftkv has one member.
With ``--publish``, the table replaces that of the manual. This needs Redis 8 as the first redis-server on PATH.
"""

from __future__ import annotations

import re
import subprocess
import tempfile
from collections.abc import Callable, Iterator
from itertools import islice
from pathlib import Path
from typing import Annotated, Final

import typer

from benchmarks import pages
from benchmarks.data_types import SECONDS_MAX, Run
from benchmarks.loadgen import Generator, GeneratorFailed, build
from benchmarks.peers.base import CHECKOUT, Peer
from benchmarks.resp import RespClient, pack

ELEMENTS: Final = 500_000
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


def commands(row: str, size: int) -> Iterator[bytes]:
    name, element = TYPES[row]
    together = 1 if name == "XADD" else min(size, ELEMENTS_PER_COMMAND)
    for first in range(0, ELEMENTS, together):
        yield pack(name, f"key:{first // size:08}", *" ".join(map(element, range(first, first + together))).split())


def bytes_per_element(run: Run, peer: Peer, filling: Iterator[bytes]) -> float:
    before = run.warm_rss_bytes(peer)
    with RespClient(peer.main_port, SECONDS_MAX) as client:
        while batch := list(islice(filling, PIPELINE)):
            client.send_packed(b"".join(batch))
            for _ in batch:
                if isinstance(reply := client.reply(), Exception):
                    raise GeneratorFailed(f"{peer.name} has replied {reply}")
    return (peer.processes[0].rss_bytes() - before) / ELEMENTS


def cell(run: Run, row: str, size: int) -> str:
    with run.servers(member_count=1) as peers:
        theirs, *ours = (bytes_per_element(run, peer, commands(row, size)) for peer in peers)
    text = " → ".join(f"{each:.0f}" for each in ours) + f" ({theirs:.0f})"
    typer.echo(f"{row} of {size:,}: {text}", err=True)
    return text


def main(
    old: Annotated[
        Path | None, typer.Argument(help="A checkout of another version.", exists=True, file_okay=False)
    ] = None,
    publish: Annotated[bool, typer.Option(help="Write the table into the manual.")] = False,
) -> None:
    """Measure the memory of collections."""
    version = re.findall(r"v=(\S+)", subprocess.check_output(["redis-server", "--version"], text=True))[0]
    if publish and (old is not None or not version.startswith("8.")):
        raise typer.BadParameter(f"--publish needs Redis 8 on PATH, and no OLD. The one on PATH is {version}")
    with tempfile.TemporaryDirectory() as scratch:
        run = Run(Generator(build(Path(scratch))), [old.resolve(), CHECKOUT] if old else [CHECKOUT], ELEMENTS)
        lines = [[row, *(cell(run, row, size) for size in SIZES)] for row in TYPES]
    table = pages.markdown(["Elements per key", *(f"{size:,}" for size in SIZES)], lines)
    text = f"Bytes per element, with those of Redis {version} in parentheses:\n\n{table}"
    typer.echo(text)
    if publish:
        pages.write_blocks({"memory": text})


if __name__ == "__main__":
    typer.run(main)

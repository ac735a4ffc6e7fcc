"""Compares JSON.SET and JSON.GET of 1 KB with SET and GET of the same text, and a document's memory with that of the
string in redis-server::

    python -m benchmarks.documents
"""

import json
import tempfile
from contextlib import ExitStack
from pathlib import Path
from statistics import median
from typing import Annotated, Final

import hiredis
import typer

from benchmarks.extensions import Server, cpu_us, start
from benchmarks.processes import free_ports

MESSAGES: Final = [{"id": 1000 + number, "role": "user", "seen": True, "text": "word_" * 17} for number in range(7)]
TEXT: Final = json.dumps({"thread": "t" * 36, "score": 0.25, "messages": MESSAGES}, separators=(",", ":"))
LINES: Final = (f"SET s {TEXT}", f"JSON.SET j $ {TEXT}", "GET s", "JSON.GET j $", "JSON.NUMINCRBY j $.score 1")
PIPELINE: Final = 100


def bytes_per_key(server: Server, command: str, arguments: tuple[str, ...], keys: int) -> float:
    """Write twice as many keys, and measure the second half, when the server's buffers have their size."""
    sizes = []
    for half in "ab":
        for first in range(0, keys, PIPELINE):
            commands = ((command, f"{half}:{number}", *arguments) for number in range(first, first + PIPELINE))
            server.client.pipeline(b"".join(map(hiredis.pack_command, commands)), PIPELINE)  # type: ignore[arg-type]
        sizes.append(server.process.rss_bytes())
    return (sizes[1] - sizes[0]) / keys


def main(
    keys: Annotated[int, typer.Option(min=PIPELINE, help="Keys whose memory is measured.")] = 100_000,
    turns: Annotated[int, typer.Option(min=1, help="Pipelines per command. The commands take turns.")] = 200,
) -> None:
    """Print the median CPU time per command, and the memory (RSS) per key."""
    with ExitStack() as stack:
        member = start(stack, "")
        samples = [[cpu_us(member, line, PIPELINE) for line in LINES] for _ in range(turns)]
        for line, times_us in zip(LINES, zip(*samples, strict=True), strict=True):
            typer.echo(f"{line.split()[0]:28}{median(times_us):7.1f} us")
        directory, [port] = Path(stack.enter_context(tempfile.TemporaryDirectory())), free_ports(1)
        argv = ["redis-server", "--bind", "127.0.0.1", "--port", str(port), "--save", ""]
        redis = Server(argv, port, directory / "redis")
        stack.callback(redis.process.stop)
        typer.echo(f"{'text':28}{len(TEXT):7} bytes")
        typer.echo(f"{'document':28}{bytes_per_key(member, 'JSON.SET', ('$', TEXT), keys):7.0f} bytes")
        typer.echo(f"{'string in redis-server':28}{bytes_per_key(redis, 'SET', (TEXT,), keys):7.0f} bytes")


if __name__ == "__main__":
    typer.run(main)

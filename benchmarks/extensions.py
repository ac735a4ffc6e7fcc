"""Compares the CPU time of `examples/stock.py` with the same logic in Lua, and of built-in commands with and without
extensions::

    python -m benchmarks.extensions
"""

import sys
import tempfile
from contextlib import ExitStack
from pathlib import Path
from random import Random
from statistics import median
from typing import Annotated, Final

import hiredis
import typer

from benchmarks.processes import ServerProcess, free_ports
from benchmarks.resp import RespClient, ask

PIPELINE: Final = 200
EXAMPLES: Final = "examples.stock:stock,examples.bloom:bloom"
RESERVE_IN_LUA: Final = """
local count = tonumber(ARGV[2])
if not count or count % 1 ~= 0 then return redis.error_reply('ERR value is not an integer or out of range') end
if count < 1 then return redis.error_reply('ERR count must be positive') end
local available = tonumber(redis.call('HGET', KEYS[1], ARGV[1]) or 0)
if available < count then return redis.error_reply('SOLDOUT only ' .. available .. ' left') end
redis.call('HSET', KEYS[1], ARGV[1], available - count)
return available - count
"""


class Server:
    """A server process and a client of it."""

    def __init__(self, argv: list[str], port: int, directory: Path) -> None:
        directory.mkdir()
        self.process = ServerProcess(argv, directory / "log", directory)
        self.process.start()
        while ask(port, "SET", "a", "1") != b"OK" and self.process.alive:
            pass
        self.client = RespClient(port, timeout_s=60)


def start(stack: ExitStack, extensions: str, *more: str) -> Server:
    directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
    port, peer_port = free_ports(2)
    serve = ["env", f"PYTHONPATH={Path(__file__).parents[1]}", sys.executable, "-m", "raftkv", "serve"]
    flags = ["--port", str(port), "--peer-port", str(peer_port), "--storage-fsync", "off", "--extension", extensions]
    server = Server([*serve, *flags, *more], port, directory / "raftkv")
    stack.callback(server.process.stop)
    return server


def cpu_us(server: Server, line: str, pipeline: int) -> float:
    """Return the server's CPU time per command, in microseconds."""
    reply = server.client.command(*line.split())
    assert not isinstance(reply, hiredis.ReplyError), reply
    data = hiredis.pack_command(tuple(line.split())) * pipeline  # type: ignore[arg-type]
    began_s = server.process.cpu_seconds()
    server.client.pipeline(data, pipeline)
    return (server.process.cpu_seconds() - began_s) / pipeline * 1e6


def main(
    pipeline: Annotated[int, typer.Option(min=1, help="Commands per pipeline.")] = PIPELINE,
    turns: Annotated[int, typer.Option(min=1, help="Pipelines per case. The cases take turns.")] = 300,
) -> None:
    """Print the median CPU time per command. The exit code is 1 if the extension is slower than Lua."""
    with ExitStack() as stack:
        extended = start(stack, EXAMPLES)
        loaded, plain = start(stack, EXAMPLES), start(stack, "")  # these two get the same commands
        extended.client.command("HSET", "shop", "apples", "1000000000")
        extended.client.command("BLOOM.RESERVE", "seen", "1000000")
        sha = extended.client.command("SCRIPT", "LOAD", RESERVE_IN_LUA).decode()
        cases = {
            "STOCK.RESERVE": (extended, "STOCK.RESERVE shop apples 1"),
            "the same in Lua": (extended, f"EVALSHA {sha} 1 shop apples 1"),
            "BLOOM.EXISTS": (extended, "BLOOM.EXISTS seen item"),
        }
        for line in ("SET a value", "GET a"):
            cases |= {f"{line[:3]} with extensions": (loaded, line), f"{line[:3]} without": (plain, line)}
        orders = (Random(turn).sample(list(cases), len(cases)) for turn in range(turns))  # the order affects caches
        samples = [{name: cpu_us(*cases[name], pipeline) for name in order} for order in orders]
    medians = {name: median(sample[name] for sample in samples) for name in cases}
    for name, time_us in medians.items():
        typer.echo(f"{name:24}{time_us:7.2f} us")
    raise typer.Exit(int(medians["STOCK.RESERVE"] > medians["the same in Lua"]))


if __name__ == "__main__":
    typer.run(main)

"""``python -m benchmarks.effects OLD_CHECKOUT``: the CPU time of a write with a successful effect, in two versions.

Each version has one member. They take turns, and each figure is the median of the rounds.
"""

import shutil
import tempfile
from contextlib import ExitStack
from itertools import product
from pathlib import Path
from statistics import median
from typing import Final

import typer

from benchmarks import effects_machine
from benchmarks.much_data import TIMEOUT_S
from benchmarks.peers.base import CHECKOUT, Peer
from benchmarks.peers.raftkv import Raftkv
from benchmarks.processes import PeerFailed, wait_until
from benchmarks.resp import RespClient, as_mapping, ask, pack

WRITES_BY_PIPELINE: Final = {1: 50, 100: 1000}


class Sending(Raftkv):
    flags = ("--machine", "effects_machine:Sender", "--snapshot-idle-bytes-max", "0")
    member_count = 1
    with_follower = False
    with_scripts = False

    def try_write(self, member: int, timeout_s: float) -> bool:
        return bool(ask(self.ports[member], "SEND", "plain", timeout_s=timeout_s) == b"OK")


def cpu_us(peer: Peer, effect: str, pipeline: int) -> float:
    [server], count = peer.processes, WRITES_BY_PIPELINE[pipeline]
    with RespClient(peer.main_port, TIMEOUT_S) as client:

        def status(name: str) -> int:
            return int(as_mapping(client.command("RAFT.STATUS"))[name.encode()])

        goal, began_s = status("effects_run") + count, server.cpu_seconds()
        for _ in range(count // pipeline):
            client.send_packed(pack("SEND", effect) * pipeline)
            if (replies := {client.reply() for _ in range(pipeline)}) != {b"OK"}:
                raise PeerFailed(f"SEND has replied {replies}")
        wait_until(lambda: status("effects_run") >= goal and not status("outbox"), [server], "all effects have run")
    return (server.cpu_seconds() - began_s) / count * 1e6


def main(old: Path, rounds: int = 25) -> None:
    """Compare this checkout with OLD."""
    with ExitStack() as stack:
        peers = []
        for checkout in (old.resolve(), CHECKOUT):
            scratch = stack.enter_context(tempfile.TemporaryDirectory(prefix="raftkv-effects-"))
            shutil.copy(effects_machine.__file__, scratch)
            peers.append(Sending(Path(scratch), checkout, wrapper=("env", f"PYTHONPATH={scratch}")))
            stack.callback(peers[-1].stop)
            peers[-1].start()
        for effect, pipeline in product(("plain", "durable", "waiting"), WRITES_BY_PIPELINE):
            samples = [[cpu_us(peer, effect, pipeline) for peer in peers] for _ in range(rounds)]
            old_us, new_us = map(median, zip(*samples, strict=True))
            typer.echo(
                f"{effect:8}pipelines of {pipeline:3}: {old_us:.0f} us -> {new_us:.0f} us, {new_us / old_us:.2f}"
            )


if __name__ == "__main__":
    typer.run(main)

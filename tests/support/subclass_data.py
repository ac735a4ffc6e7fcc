"""Writes tests/data/COMMIT/subclasses.zip. Run it as a file, with that release first on PYTHONPATH:

PYTHONPATH=CHECKOUT python tests/support/subclass_data.py tests/data/COMMIT/subclasses
"""

import shutil
import sys
import tempfile
from contextlib import suppress

import trio

import raftkv
from raftkv.errors import RaftkvError

MACHINES = ("Hits", "RelativeHits", "FixedHits")
SETTINGS = {"storage.segment_bytes": 1 << 20}


async def write(directory):
    for name in MACHINES:
        machine = f"configured_machines:{name}"
        with trio.CancelScope() as scope:
            async with raftkv.open_server(machine, data=f"{directory}/{name}", settings=SETTINGS) as server:
                await server.await_leader()
                await server.write("HIT", "hits")
                with suppress(RaftkvError):  # this fails under 0.3.0 if the subclass has a higher version
                    await server.write("EVAL", "return redis.call('SET', 'simple', 'ran')", "0")
                with suppress(RaftkvError):  # scripts have `server` from machine version 12 on
                    await server.write("EVAL", "return server.call('SET', 'script', 'ran')", "0")
                await server.write("HIT", "hits")
                scope.cancel()  # a clean stop would take a snapshot, and leave nothing to replay
                await trio.lowlevel.checkpoint()


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as scratch:
        trio.run(write, scratch)
        shutil.make_archive(sys.argv[1], "zip", scratch)

"""Run workloads on real members while faults are injected. For example:

make faults ARGS="transfers queues:jobs=5000 --shards 3 --faults kill,pause,reshard --seconds 600"
"""

import argparse
import gc
import shlex
import shutil
import tempfile
from dataclasses import fields
from pathlib import Path

import msgspec

from tests.faults.catalog import FAULTS, WORKLOADS
from tests.faults.runner import REQUESTS, run
from tests.faults.topology import InvalidRun, Topology
from tests.faults.workloads.base import Workload


def parse_workload(text: str) -> Workload:
    name, _, listed = text.partition(":")
    if name not in WORKLOADS:
        raise argparse.ArgumentTypeError(f"unknown workload {name!r}. Choose from: {', '.join(WORKLOADS)}")
    known = [field.name for field in fields(WORKLOADS[name])]
    options = {}
    for pair in filter(None, listed.split(",")):
        option, _, value = pair.partition("=")
        if option not in known:
            raise argparse.ArgumentTypeError(f"{name} has no option {option!r}. It has: {', '.join(known) or 'none'}")
        options[option] = value
    try:
        return msgspec.convert(options, WORKLOADS[name], strict=False)
    except msgspec.ValidationError as error:
        raise argparse.ArgumentTypeError(f"{text}: {error}") from None


def positive(text: str) -> int:
    if int(text) < 1:
        raise ValueError(text)
    return int(text)


def _catalog() -> str:
    lines = ["workloads:"]
    for name, workload in WORKLOADS.items():
        lines.append(f"  {name:23}{workload.__doc__.splitlines()[0]}")
        if options := ",".join(f"{field.name}={field.default}" for field in fields(workload)):
            lines.append(f"{'':27}{options}")
    lines.append("\nfaults:")
    lines += [f"  {name:23}{fault.inject.__doc__}" for name, fault in FAULTS.items()]
    return "\n".join(lines)


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        "make faults", description=__doc__, epilog=_catalog(), formatter_class=argparse.RawDescriptionHelpFormatter
    )
    add = parser.add_argument
    add("workloads", nargs="+", type=parse_workload, metavar="WORKLOAD[:OPTION=VALUE,...]")
    add("--faults", type=lambda text: text.split(","), default=[], help="separated by commas; they take turns")
    add("--seconds", type=float, default=0, help="repeat the faults for at least so long")
    add("--requests", type=positive, default=REQUESTS, help="of each client between two faults")
    add("--seed", type=int, default=1)
    add("--shards", type=positive, default=1)
    add("--members", type=positive, default=3, help="of each shard")
    add("--unsplit", action="store_true", help="start with all of database 0 in shard 1")
    add("--trip-ms", type=float, default=0, help="the round trip between the members of shard 1")
    add("--archive", choices=("directory", "s3"), default="")
    add("--release", default="", help="a version, a commit or a checkout whose code the members start with")
    add("--flags", type=shlex.split, default=[], help="for the members, as in --flags='--storage-fsync off'")
    return parser


def main(argv: list[str] | None = None) -> None:
    parser = _parser()
    options = parser.parse_args(argv)
    if len(set(map(type, options.workloads))) < len(options.workloads):
        parser.error("a workload may be given only once")
    topology = Topology(
        shards=options.shards,
        members=options.members,
        is_split=not options.unsplit,
        archive=options.archive,
        release=options.release,
        trip_ms=options.trip_ms,
        flags=tuple(options.flags),
    )
    directory = Path(tempfile.mkdtemp(prefix="raftkv-faults-"))
    pace = {"seconds": options.seconds, "seed": options.seed, "requests": options.requests}
    try:
        counts = run(directory, options.workloads, topology, options.faults, **pace)
    except InvalidRun as error:
        shutil.rmtree(directory)
        parser.error(str(error))
    except BaseException as error:
        error.add_note(f"The members' data and logs are in {directory}")
        raise
    shutil.rmtree(directory)
    for name, count in sorted(counts.items()):
        print(f"{count:9,}  {name}")


if __name__ == "__main__":
    gc.disable()  # a collection would count as latency
    main()

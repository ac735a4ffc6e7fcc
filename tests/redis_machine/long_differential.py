"""`make differential` compares raftkv with a real server: many random sequences of each family in each mode, their
notifications, and all tables of cases. The server is Redis 7.0, Redis 8 or Valkey 9. The families are shared
among the processors, and each has a server of its own.

Prints how many sequences and commands there were, and for each difference the shortest sequence that shows it. Another
seed gives other sequences. The exit code is 1 if there was any difference.
"""

import argparse
import multiprocessing
import os
import signal
import sys
from functools import partial
from pathlib import Path
from random import Random

from hypothesis import HealthCheck, given, seed, settings

from tests.redis_machine import server_commands
from tests.redis_machine.casework import run_on_connection, run_on_machine
from tests.redis_machine.differential import FAMILIES, families
from tests.redis_machine.exec_conditions import compare_conditions
from tests.redis_machine.newer_servers import OPTIONS
from tests.redis_machine.servers import Server
from tests.redis_machine.side_by_side import MARKS, MODES, Marks, Mode, Sides
from tests.redis_machine.test_notifications import compare
from tests.redis_machine.words import DATABASES, Argv
from tests.simulator.seeds import collect_rarely
from tests.support.cases import CASES
from tests.support.redis_server import RespConnection, start_redis_server
from tests.support.server_programs import server_program

Sequence = list[tuple[int, Argv]]

TABLES = "tables of cases"
SERVER = "server"
CONDITIONS = "conditions"


class Tally:
    """`sequences` counts until the first failure. `failures` describes each difference."""

    def __init__(self) -> None:
        self.sequences = self.commands = 0
        self.failures: list[str] = []

    def add(self, other: Tally) -> None:
        self.sequences += other.sequences
        self.commands += other.commands
        self.failures += other.failures


def play_cases(port: int, server: Server, protocol: int) -> Tally:
    """Run all tables on the machine and on the server. Both must give the replies of the table."""
    tally = Tally()
    for case in CASES:
        if not case.is_for(server):
            continue
        tally.sequences += 1
        tally.commands += sum(not line.startswith("@") for line, _ in case.steps)
        with RespConnection(port, protocol=protocol) as connection:
            try:
                run_on_machine(case)
                run_on_connection(case, connection, protocol, server)
            except AssertionError as error:
                tally.failures.append(str(error))
    return tally


def play_random(port: int, server: Server, mode: Mode, family: str, seed_number: int, most: int) -> Tally:
    tally = Tally()
    is_shrinking = False

    @seed(seed_number)
    @settings(
        max_examples=most,
        deadline=None,
        database=None,
        report_multiple_bugs=False,
        suppress_health_check=list(HealthCheck),
    )
    @given(sequence=families(server)[family], marks=MARKS)
    def play(sequence: Sequence, marks: Marks) -> None:
        nonlocal is_shrinking
        with Sides(port, mode.at, server) as sides:
            try:
                sides.play(mode, sequence, marks)
            except AssertionError:
                is_shrinking = True
                raise
            finally:
                if not is_shrinking:
                    tally.sequences += 1
                    tally.commands += sides.count

    try:
        play()
    except AssertionError as error:
        tally.failures.append("\n".join([*getattr(error, "__notes__", ()), str(error)]))
    return tally


def play_notifications(port: int, server: Server, family: str, seed_number: int, most: int) -> Tally:
    tally = Tally()
    try:
        tally.commands, tally.sequences = compare(port, family, seed_number, most, server), most
    except AssertionError as error:
        tally.failures.append(f"notifications of {family}: {error}")
    return tally


def play_conditions(port: int, server: Server, seed_number: int, most: int, *, resp3: bool) -> Tally:
    tally, chance = Tally(), Random(seed_number)
    try:
        for _ in range(most):
            tally.commands += compare_conditions(port, server, chance, resp3=resp3)
            tally.sequences += 1
    except AssertionError as error:
        tally.failures.append(str(error))
    return tally


def play_server_commands(program: str, server: Server, seed_number: int, most: int, *, in_cluster: bool) -> Tally:
    tally, chance = Tally(), Random(seed_number)
    with server_commands.both_servers(program, server.kind, in_cluster=in_cluster) as ports:
        try:
            for _ in range(most):
                server_commands.compare(ports, server.kind, chance, in_cluster=in_cluster)
                tally.sequences += 1
                tally.commands += server_commands.LINES_IN_SEQUENCE
            tally.commands += server_commands.compare_settings(ports)
        except AssertionError as error:
            tally.failures.append(str(error))
    return tally


def play_family(program: str, seed_number: int, most: int, family: str) -> dict[str, Tally]:
    """Return a tally for each mode. `family` may also be TABLES, SERVER or CONDITIONS."""
    with start_redis_server("--databases", str(DATABASES), "--hz", "500", program=program) as port:
        server, tallies = Server.at(port), dict[str, Tally]()
        with RespConnection(port) as connection:
            for name, text in OPTIONS.items() if server.kind != "redis7" else ():
                connection.call(b"CONFIG", b"SET", name.encode(), text.encode())
        if family == TABLES:
            tallies = {f"RESP{protocol}": play_cases(port, server, protocol) for protocol in (2, 3)}
        elif family == CONDITIONS:
            with RespConnection(port) as connection:
                has_conditions = connection.call(b"COMMAND", b"INFO", b"EXEC")[0][1] < 0
            for protocol in (2, 3) if has_conditions else ():
                tallies[f"RESP{protocol}"] = play_conditions(port, server, seed_number, most, resp3=protocol == 3)
        elif family != SERVER:
            for number, mode in enumerate(MODES):
                tallies[mode.name] = play_random(port, server, mode, family, seed_number * len(MODES) + number, most)
            tallies["notifications"] = play_notifications(port, server, family, seed_number, most)
        elif server.kind != "redis7":
            for name, in_cluster in (("alone", False), ("in a cluster", True)):
                tallies[name] = play_server_commands(program, server, seed_number, most, in_cluster=in_cluster)
    return tallies


def _begin_worker() -> None:
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())  # a worker that is ended must stop its server
    collect_rarely()


def main() -> int:
    options = argparse.ArgumentParser(description=__doc__)
    options.add_argument("--seed", type=int, default=1)
    options.add_argument("--sequences", type=int, default=100, help="of each family in each mode")
    options.add_argument("--family", choices=[*FAMILIES, SERVER, CONDITIONS], help="this one alone")
    options.add_argument("--against", default="redis-server", help="redis8, valkey, or the path of a server")
    options.add_argument("--cache", type=Path, default=Path.home() / ".cache/raftkv", help="for installed servers")
    given_options = options.parse_args()
    program = server_program(given_options.against, given_options.cache)
    chosen = [given_options.family] if given_options.family else [*FAMILIES, SERVER, CONDITIONS, TABLES]
    play, total = partial(play_family, program, given_options.seed, given_options.sequences), Tally()
    print(f"{'family':16} {'mode':15} {'sequences':>9} {'commands':>9} {'failures':>8}", flush=True)
    workers = min(len(chosen), len(os.sched_getaffinity(0)))
    with multiprocessing.get_context("spawn").Pool(workers, _begin_worker) as pool:
        for family, tallies in zip(chosen, pool.imap(play, chosen), strict=True):
            for mode, tally in tallies.items():
                _show(family, mode, tally)
                total.add(tally)
        pool.close()
        pool.join()
    _show(Path(given_options.against).name, f"seed {given_options.seed}", total)
    for failure in total.failures:
        print(f"\n{failure}")
    return 1 if total.failures else 0


def _show(family: str, mode: str, tally: Tally) -> None:
    numbers = f"{tally.sequences:9,} {tally.commands:9,} {len(tally.failures):8}"
    print(f"{family:16} {mode:15} {numbers}", flush=True)


if __name__ == "__main__":
    sys.exit(main())

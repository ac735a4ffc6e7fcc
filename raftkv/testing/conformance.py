"""Conformance tests for custom state machines and extensions. Run them before each deployment.

All members must reach the same state from the same log. A machine that reads the clock or depends on set order can pass
unit tests, yet diverge in production. This suite detects such nondeterminism.

In a test, with a machine `Votes` in the file votes.py:

    from raftkv.testing.conformance import check
    from votes import Votes

    def test_votes() -> None:
        check(Votes)

An extension is checked in the same way: ``check(stock)``.

On the command line, in the folder of votes.py:

    python -m raftkv.testing.conformance votes:Votes
    python -m raftkv.testing.conformance votes:Votes --seed 7 --entries 500

The suite generates a random log from the machine's command table, and replays it in several ways. Replies, effects and
`state_hash()` must match after every entry. A failure reports the entry, the command that reproduces it, and one of
these rules:

  callbacks have the right form            `snapshot` yields bytes and has a `restore`; no callback returns the state
  data stays in fields                     a write of a `Machine` has changed data that no snapshot holds
  nothing from outside                     a handler used a clock, randomness, a file, the network or the like
  the same log gives the same              two machines in this process
  a fresh process does the same            another process, with other hash seeds, time zone, environment and clocks
  wants_replies changes nothing            the same log, when nobody needs the replies
  a batch equals its commands one by one   an entry with several commands, given to the machine in pieces
  an error leaves the state as it was      a command that is answered with an error has changed nothing
  reads change nothing                     reads, `is_command`, `info` and `transition` between the entries
  deadlines pass                           when the time of `deadline_ms()` has come, the next entry ends what was due
  a restored machine is the same           a machine restored from a snapshot, and everything after that
  a snapshot does not disturb writes       writes while a snapshot is being taken
  writes between slices do not show        the snapshot has the state of the moment when it began
  every argv is answered                   malformed commands too; `handle_write` and `handle_read` must not raise
  a command raises only Refused            any other exception is a bug, even if raftkv answers for it with an error
  system writes are taken                  `handle_system_write` must not raise
  every command is reached                 each command of an extension must succeed at least once; see `commands`
  one reply for each command, replies are encodable

The contract itself is described in `raftkv.machine.interface`. For a machine that is declared with `raftkv.Machine`,
raftkv itself takes care of snapshots, errors and replies. One instance executes its writes, which need not be
deterministic. The others get only the outcomes, and must have the same state and give the same replies to reads. The
log shows each exception of its methods once. The suite goes on, and fails at the end.

The log is made in `conformance_log.py`, applied in `conformance_run.py`, and checked in `conformance_checks.py`.
"""

import importlib
import logging
import sys
import traceback
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from typing import Annotated, Any, Final

import typer
from rich.console import Console
from rich.progress import BarColumn, MofNCompleteColumn, Progress, TextColumn, TimeElapsedColumn

from raftkv.machine import declared
from raftkv.machine.declared.machine import declared_machine
from raftkv.machine.declared.signatures import DeclarationError
from raftkv.machine.declared.state import StateError
from raftkv.redis.extensions.extension import Extension
from raftkv.testing.conformance_checks import ConformanceChecks, OutcomeChecks
from raftkv.testing.conformance_extensions import ExtensionFactory, require_successes, with_plausible_calls
from raftkv.testing.conformance_log import CommandGenerator, make_log
from raftkv.testing.conformance_run import ContractBroken, MachineFactory, new_machine
from raftkv.testing.failure import RuleBroken

__all__ = ["ConformanceFailed", "check"]

ENTRIES: Final = 120
"""The default number of log entries."""


class ConformanceFailed(AssertionError):
    """The machine broke a rule. `rule`: name of the rule. `index`: entry of the log at which this was found; 0: at no
    single one."""

    def __init__(self, broken: ContractBroken, repeat: str) -> None:
        super().__init__(f"{broken}\nrepeat: {repeat}")
        self.rule, self.index = broken.rule, broken.index


class _OncePerBug(logging.Filter):
    """Lets the first exception of each line of code into the log. The random commands meet the same bug hundreds of
    times. `first`: the first line of the log that tells of a bug."""

    def __init__(self) -> None:
        super().__init__()
        self._seen: set[tuple[str, str, int]] = set()
        self.first = ""

    def filter(self, record: logging.LogRecord) -> bool:
        error = record.exc_info[1] if record.exc_info else None
        if error is None or error.__traceback__ is None:
            return True
        where = traceback.extract_tb(error.__traceback__, limit=-1)[0]
        bug = (record.getMessage(), where.filename, where.lineno or 0)
        is_new = bug not in self._seen
        self._seen.add(bug)
        # The suite tries the largest numbers. If a sum of them has more than 64 bits, raftkv itself raises ValueError.
        is_too_large = isinstance(error, ValueError) and where.filename.startswith(declared.__path__[0])
        if not self.first and not is_too_large:
            self.first = f"{record.getMessage()} {error!r}"
        return is_new


def check(
    factory: MachineFactory | Extension,
    *,
    seed: int = 1,
    entries: int = ENTRIES,
    commands: CommandGenerator | None = None,
    strict: bool = True,
    processes: int = 2,
    track: Callable[[Sequence[Callable[[], None]]], Iterable[Callable[[], None]]] = iter,
) -> None:
    """Check a state machine or an extension, and raise `ConformanceFailed` at the first violation.

    factory     a machine's class, a function without arguments that makes a machine, or an extension. For `processes`
                it must be defined at the top level of a module, so that another process can import it.
    seed        another seed gives another log
    entries     the length of the log. Each entry has several commands.
    commands    a function that gets a `random.Random` and returns one command as a list of bytes, for instance
                `[b"poll.vote", b"lunch", b"ann", b"pizza"]`. Half of the commands then come from this function. Use
                it for commands that random arguments seldom get right.
    strict      also stop each forbidden call at once, as the setting `machine.strict` does. The failure then names it.
    processes   how many other processes replay the log. 0 is faster, and finds less.
    track       gets the list of all checks and yields them one by one. A progress bar can be put in here.
    """
    if isinstance(factory, Extension):
        factory = ExtensionFactory(factory)
    once = _OncePerBug()
    logger = logging.getLogger("raftkv.machine")
    logger.addFilter(once)
    try:
        machine = new_machine(factory)
        log = make_log(machine, seed, entries, commands)
        if isinstance(factory, ExtensionFactory):
            log = with_plausible_calls(log, machine, seed)
        suite = (ConformanceChecks if declared_machine(machine) is None else OutcomeChecks)(factory, log, seed)
        for each in track(suite.checks(strict=strict, processes=processes)):
            each()
        if once.first:
            raise ContractBroken("a command raises only Refused", 0, once.first)
        if isinstance(factory, ExtensionFactory):
            require_successes(machine, log, suite.expected)
    except ContractBroken as broken:
        name = f"{factory.__module__}:{factory.__qualname__}" if hasattr(factory, "__qualname__") else repr(factory)
        own = "" if commands is None else f" --commands {commands.__module__}:{commands.__qualname__}"
        repeat = f"python -m raftkv.testing.conformance {name} --seed {seed} --entries {entries}{own}"
        raise ConformanceFailed(broken, repeat + ("" if strict else " --no-strict")) from broken
    finally:
        logger.removeFilter(once)


def main(
    machine: Annotated[str, typer.Argument(help="module:Class, module:function that makes one, or module:extension.")],
    seed: Annotated[int, typer.Option(help="Another seed gives another log.")] = 1,
    entries: Annotated[int, typer.Option(help="Number of entries in the log.", min=1)] = ENTRIES,
    commands: Annotated[
        str, typer.Option(help="module:function from a random.Random to a command (a list of bytes).")
    ] = "",
    strict: Annotated[
        bool, typer.Option(help="Stop forbidden calls (clock, files, randomness) at once, and name them.")
    ] = True,
) -> None:
    """Check whether a state machine or an extension does what raftkv needs."""
    sys.stdout.write(f"{machine}: seed {seed}, {entries} entries\n")
    generator = _named(commands) if commands else None
    try:
        with _progress(Console(stderr=True)) as progress:
            track = partial(progress.track, description="checks")
            check(_named(machine), seed=seed, entries=entries, commands=generator, strict=strict, track=track)
    except (ConformanceFailed, RuleBroken, DeclarationError, StateError) as failed:
        sys.stdout.write(f"FAILED {failed}\n")
        raise SystemExit(1) from None
    sys.stdout.write("all promises kept\n")


def _progress(console: Console) -> Progress:
    columns = (TextColumn("{task.description}"), BarColumn(), MofNCompleteColumn(), TimeElapsedColumn())
    return Progress(
        *columns,
        console=console,
        transient=True,
        disable=not console.is_terminal,
        # Otherwise the bar would be drawn whenever the machine prints or logs something. Drawing reads the clock, and
        # strict mode would blame the machine for that.
        redirect_stdout=False,
        redirect_stderr=False,
    )


def _named(name: str) -> Any:
    module, _, attribute = name.partition(":")
    sys.path.insert(0, "")  # find modules in the current folder, as `python -m` does
    try:
        found = getattr(importlib.import_module(module), attribute, None)
    except ModuleNotFoundError as error:
        raise typer.BadParameter(f"{name}: {error}") from error
    if found is None:
        raise typer.BadParameter(f"{name}: name a class or function of the module {module}, such as {module}:Votes")
    return found


if __name__ == "__main__":
    app = typer.Typer(add_completion=False, rich_markup_mode=None, pretty_exceptions_enable=False)
    app.command()(main)
    app()

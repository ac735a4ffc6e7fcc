"""SLOWLOG, COMMANDLOG and LATENCY: what has taken long on this member, or was large."""

from collections.abc import Iterable
from typing import Final

from raftkv.commands.refusals import Refused, wrong_words
from raftkv.commands.replies import OK, Error, LazyItems, MapReply, Reply, Verbatim
from raftkv.frontend.frontend import ClientState
from raftkv.frontend.parts.latency import COMMAND, CommandLog, Samples
from raftkv.frontend.specs import LocalSpecs
from raftkv.machine.meter import COMMIT, DISK_SYNC, ELECTION, READ_ROUND, SNAPSHOT_SLICE
from raftkv.redis.handlers.arguments import at_least
from raftkv.wording import counted

command: Final = LocalSpecs("server")


BAD_COUNT: Final = Error("ERR count should be greater than or equal to -1")
SLOWLOG_COUNT: Final = 10

# SLOWLOG and COMMANDLOG


@command("slowlog|get", -2, "admin loading stale")
def slowlog_get(client: ClientState, argv: list[bytes]) -> Reply:
    if len(argv) > 3:
        return wrong_words("SLOWLOG", argv[1])
    return _entries(client.frontend.latency.slow_log, at_least(-1, argv[2], BAD_COUNT) if argv[2:] else SLOWLOG_COUNT)


@command("commandlog|get", 4, "admin loading stale")
def commandlog_get(client: ClientState, argv: list[bytes]) -> Reply:
    """A user who may not read all keys sees only the names of the commands."""
    count = at_least(-1, argv[2], BAD_COUNT)
    return _entries(_log_of(client, argv[3:]), count, None if client.account.may_see(b"") else 1)


def _entries(log: CommandLog, count: int, args_max: int | None = None) -> Reply:
    return [
        [each.id, each.unix_s, each.amount, list(each.args[:args_max]), each.address.encode(), each.name]
        for each in list(log.entries)[: None if count == -1 else count]
    ]


def _log_of(client: ClientState, kind: list[bytes]) -> CommandLog:
    """Return the log that a command asks for. `kind`: the last argument of COMMANDLOG. SLOWLOG has none. Raises
    Refused."""
    slow, usage = client.frontend.latency.slow_log, client.frontend.usage
    logs = {b"slow": slow, b"large-request": usage.large_requests, b"large-reply": usage.large_replies}
    log = logs.get(kind[0].lower()) if kind else slow
    if log is None:
        raise Refused(Error("ERR type should be one of the following: slow, large-request, large-reply"))
    return log


@command("slowlog|len", 2, "admin loading stale")
@command("commandlog|len", 3, "admin loading stale")
def log_length(client: ClientState, argv: list[bytes]) -> Reply:
    return len(_log_of(client, argv[2:]).entries)


@command("slowlog|reset", 2, "admin loading stale")
@command("commandlog|reset", 3, "admin loading stale")
def reset_log(client: ClientState, argv: list[bytes]) -> Reply:
    _log_of(client, argv[2:]).entries.clear()
    return OK


# LATENCY


@command("latency|latest", 2, "admin noscript loading stale")
def latest(client: ClientState, argv: list[bytes]) -> Reply:  # noqa: ARG001
    return [[event, *each.all[-1], each.longest_ms] for event, each in client.frontend.latency.samples.items()]


@command("latency|history", 3, "admin noscript loading stale")
def history(client: ClientState, argv: list[bytes]) -> Reply:
    samples = _samples_of(client, argv[2])
    return [] if samples is None else [list(sample) for sample in samples.all]


def _samples_of(client: ClientState, event: bytes) -> Samples | None:
    return client.frontend.latency.samples.get(event.decode("utf-8", "replace"))


@command("latency|reset", -2, "admin noscript loading stale")
def reset(client: ClientState, argv: list[bytes]) -> Reply:
    events = client.frontend.latency.samples
    names = [name.decode("utf-8", "replace") for name in argv[2:]] or list(events)
    return sum(events.pop(name, None) is not None for name in names)


@command("latency|histogram", -2, "admin noscript loading stale")
def histogram(client: ClientState, argv: list[bytes]) -> Reply:
    """Each limit with the number of calls that did not exceed it. Limits without further calls are left out."""
    figures = client.frontend.meter.commands
    wanted = [name.decode("utf-8", "replace").lower() for name in argv[2:]]
    chosen = (
        [name for each in dict.fromkeys(wanted) for name in figures if name == each or name.startswith(f"{each}|")]
        if wanted
        else list(figures)
    )
    return {
        name.encode(): {b"calls": durations.count, b"histogram_usec": _buckets(durations.up_to(_LIMITS_NS))}
        for name in chosen
        if (durations := figures[name].durations).count
    }


_LIMITS_NS: Final = [1 << power for power in range(10, 64)]


def _buckets(counts: Iterable[int]) -> Reply:
    buckets: list[tuple[Reply, Reply]] = []
    before = 0
    for limit_ns, count in zip(_LIMITS_NS, counts, strict=True):
        if count > before:
            shown_us = (limit_ns + limit_ns // 128 - 1) // 1000  # with the inexactness of Redis
            buckets.append((shown_us, count))
        before = count
    return MapReply(LazyItems(len(buckets), lambda: buckets))


_ROWS: Final = 4
_LEVELS: Final = "_o#"
_WIDTH: Final = 80


@command("latency|graph", 3, "admin noscript loading stale")
def graph(client: ClientState, argv: list[bytes]) -> Reply:
    samples = _samples_of(client, argv[2])
    if samples is None:
        return Error(f"ERR No samples available for event '{argv[2].decode('utf-8', 'replace')}'")
    now_s = client.frontend.date_us() // 1_000_000
    shown = list(samples.all)[-_WIDTH:]
    durations_ms = [duration_ms for _, duration_ms in samples.all]
    lowest_ms, highest_ms = min(durations_ms), max(durations_ms)
    title = (
        f"{argv[2].decode()} - high {highest_ms} ms, low {lowest_ms} ms (all time high {samples.longest_ms} ms)\n"
        + "-" * _WIDTH
    )
    steps = _ROWS * len(_LEVELS)
    spread_ms = max(1, highest_ms - lowest_ms)
    heights = [min(steps - 1, (duration_ms - lowest_ms) * steps // spread_ms) for _, duration_ms in shown]
    columns = [_column(height) + " " + _age(now_s - unix_s) for height, (unix_s, _) in zip(heights, shown, strict=True)]
    length = max(map(len, columns))
    lines = ["".join(letters) for letters in zip(*(column.ljust(length) for column in columns), strict=True)]
    return Verbatim("\n".join([title, *lines, ""]).encode())


def _column(height: int) -> str:
    """One sample, from top to bottom."""
    full, rest = divmod(height, len(_LEVELS))
    return (_LEVELS[rest] + "|" * full).rjust(_ROWS)


def _age(seconds: int) -> str:
    for unit, unit_s in (("d", 86400), ("h", 3600), ("m", 60)):
        if seconds >= unit_s:
            return f"{seconds // unit_s}{unit}"
    return f"{max(0, seconds)}s"


_ADVICE: Final = {
    COMMAND: "SLOWLOG GET shows which commands took long. All members carry out all writes, so a slow one delays all.",
    DISK_SYNC: "The disk is slow, or other programs use it. Writes wait for the quicker half of the members' disks.",
    COMMIT: "A majority needed long for a write. See disk-sync on all members, and the network between them.",
    READ_ROUND: "A majority answered late. See the network between the members, and whether one of them is overloaded.",
    ELECTION: "The leader was gone or too busy. The logs of the members tell when and why (event `role`).",
    SNAPSHOT_SLICE: "A large value was written into a snapshot at once. Divide very large values into several keys.",
}


@command("latency|doctor", 2, "admin noscript loading stale")
def doctor(client: ClientState, argv: list[bytes]) -> Reply:  # noqa: ARG001
    events, limit_ms = client.frontend.latency.samples, client.frontend.settings.log.latency_ms_min
    if not events:
        text = (
            f"Nothing has taken longer than {limit_ms} ms since the start or the last LATENCY RESET."
            if limit_ms
            else "Nothing is measured. Begin with: CONFIG SET latency-monitor-threshold 100"
        )
        return Verbatim(f"{text}\n".encode())
    lines = [f"Events that took {limit_ms} ms or longer on this member:", ""]
    for number, (event, samples) in enumerate(events.items(), 1):
        mean_ms = sum(duration_ms for _, duration_ms in samples.all) // len(samples.all)
        lines += [
            (
                f"{number}. {event}: {counted(len(samples.all), 'time')}, {mean_ms} ms on average,"
                f" {samples.longest_ms} ms at most."
            ),
            f"   {_ADVICE.get(event, '')}",
        ]
    return Verbatim("\n".join([*lines, ""]).encode())


command.container("slowlog")
command.container("commandlog")
command.container("latency")

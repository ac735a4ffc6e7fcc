"""Makes docs/reference/redis-compatibility.md: `python -m tests.support.compatibility` prints it.

redis_commands.txt lists every command of Redis 7.0 with its group and version. Commands in raftkv's table are marked as
compatible, or as different if differences.py says so. All others are unsupported for a stated reason, or missing.
"""

from collections import Counter
from pathlib import Path
from typing import NamedTuple

from raftkv.commands.unsupported import LEFT_OUT
from raftkv.frontend.local_commands import LOCAL_COMMANDS
from raftkv.redis.extensions.defaults import default_extensions
from raftkv.redis.extensions.extension import definitions_of
from raftkv.redis.registry import SPECS
from tests.redis_machine.differences import DIFFERENCES, NEWER_DIFFERENCES, NEWER_LEFT_OUT

LIST = Path(__file__).with_name("redis_commands.txt")
DOCUMENT = Path(__file__).parents[2] / "docs" / "reference/redis-compatibility.md"

MAIN_DIFFERENCES = """\
## What applications notice

- **Without a quorum, commands fail.** After `-CLUSTERDOWN` or `-TRYAGAIN`, a command was not executed. After
  `-UNKNOWN`, it may have been. See [Errors](../operations/troubleshooting.md#errors).
- **Each write waits for the disks of a majority,** whatever `appendfsync` says. Use pipelines or several connections
  for [throughput](performance.md).
- **`MONITOR` and `SLOWLOG` cover only the member that you ask.**
- **Followers report that they are replicas,** although they accept writes. Some clients need
  [a setting](../guides/clients.md#load-balancers).
- **Memory is [limited by default](../operations/memory.md),** and `maxmemory` counts the whole process.
- **A script cannot be killed.** It is aborted and undone if its work is
  [out of proportion](limits.md#scripts) to its input and data.
- **Commands and transactions have [limits of size and work](limits.md#commands-and-values),** and `WATCH` expires.
- **Unordered replies come in another order,** such as those of `KEYS`, `SCAN`, `SMEMBERS` and Lua's `pairs()`.
- **Variables of a function library are reset for each `FCALL`.** Store lasting values in keys.
- **Users and [many settings](../operations/cluster.md#settings) are cluster-wide and persistent.**
- **`BGSAVE` writes `dump.rdb` only under [`raftkv-server`](raftkv-server.md).** Otherwise, use raftkv's
  [backups](../operations/backups.md).
- **There are no C modules.** [JSON and search](#json-and-search) are built in.
"""


class Entry(NamedTuple):
    """A command. `reason`: why it is refused."""

    group: str
    name: str
    state: str
    reason: str = ""


def entries() -> list[Entry]:
    """Return an entry for each command of Redis 7.0."""
    ours = _our_names()
    different = {name for each in DIFFERENCES for name in _meant(each.about, ours)}
    found = []
    for line in LIST.read_text("utf-8").splitlines():
        group, name, _ = line.split()
        container = name.partition("|")[0]
        reason = LEFT_OUT.get(name) or LEFT_OUT.get(container)
        if reason is not None:
            found.append(Entry(group, name, "unsupported", reason))
        elif name not in ours:
            found.append(Entry(group, name, "missing"))
        else:
            found.append(Entry(group, name, "different" if name in different else "compatible"))
    return found


def _our_names() -> set[str]:
    specs = [*SPECS, *LOCAL_COMMANDS.values()]
    return {spec.name for spec in specs} | {each.name for spec in specs for each in spec.subcommands}


def _meant(about: str, ours: set[str]) -> set[str]:
    """Return the names of the commands in a text. They are words in capitals; a subcommand has two."""
    words = [word.strip(",.()") for word in about.split()]
    names = set()
    container = ""
    for word in words:
        pair = f"{container}|{word}".lower()
        if word.isupper():
            names.add(pair if pair in ours else word.lower())
        container = word if word.isupper() else ""
    # "CONFIG SET" means only the subcommand, not the whole CONFIG.
    return names - {name.partition("|")[0] for name in names if "|" in name}


def _shown(name: str) -> str:
    return f"`{name.upper().replace('|', ' ')}`"


def _newer_commands(old: set[str]) -> list[str]:
    """Return the section about the commands that are not among the `old` ones."""
    newer = {name for name in _our_names() - old if not name.startswith(("raft.", "sentinel", "dirtyget"))}
    newer -= {what.lower().replace(" ", "|") for each in NEWER_LEFT_OUT for what in each.split(", ")}
    names = ", ".join(_shown(name) for name in sorted(newer) if "|" not in name or name.partition("|")[0] in old)
    return [
        *("", "## Newer commands", ""),
        "Older commands also have the options of Redis 8.12 and Valkey 9.2, such as `SET ... IFEQ`.",
        "",
        f"- supported: {names}",
        *(f"- unsupported: {what}: {reason}" for what, reason in NEWER_LEFT_OUT.items()),
    ]


def _extension_commands() -> list[str]:
    lines = [
        "",
        "## JSON and search",
        "",
        "[Their reference](../guides/json-and-search.md) lists options and differences.",
        "",
    ]
    for extension in default_extensions():
        specs = definitions_of(extension)[-1].all_specs
        left_out = {spec.name for spec in specs if spec.summary == "Not supported"}
        states = {"supported": {spec.name for spec in specs} - left_out, "unsupported": left_out}
        lines += [f"- {state}: {', '.join(map(_shown, sorted(names)))}" for state, names in states.items()]
    return lines


def document() -> str:
    every = entries()
    states = ["compatible", "different", "missing", "unsupported"]
    totals = Counter(each.state for each in every)
    counts = ", ".join(f"{totals[state]} {state}" for state in states if totals[state])
    lines = [
        "# Redis compatibility",
        "",
        "raftkv reports itself as Redis 7.4. `make fix` generates this page from the command table.",
        "",
        MAIN_DIFFERENCES,
        "## Coverage",
        "",
        f"Of the {len(every)} commands and subcommands of Redis 7.0, the baseline of the tests: {counts}.",
        "Those of Redis 7.2, 7.4, 8 and Valkey 9 are under [Newer commands](#newer-commands). raftkv also has",
        "SENTINEL and [its own commands](raft-commands.md).",
        "",
        "*Compatible* commands give the same replies as redis-server 7.0 in differential tests, in RESP2 and RESP3.",
        "*Different* ones have [intentional differences](#all-differences).",
    ]
    for group in sorted({each.group for each in every}):
        mine = [each for each in every if each.group == group]
        lines += ["", f"## {group}", ""]
        for state in states:
            for reason in dict.fromkeys(each.reason for each in mine if each.state == state):
                names = ", ".join(_shown(each.name) for each in mine if (each.state, each.reason) == (state, reason))
                lines.append(f"- {state}: {names}{f': {reason}' if reason else ''}")
    lines += _newer_commands({each.name for each in every})
    lines += _extension_commands()
    tables = {"All differences": DIFFERENCES, "Further differences from Redis 8 and Valkey 9": NEWER_DIFFERENCES}
    for title, table in tables.items():
        lines += ["", f"## {title}", "", "| Command | In raftkv | Reason |", "|---|---|---|"]
        lines += [f"| {each.about} | {each.here} | {each.reason} |" for each in table]
    lines += [
        "",
        "[Sharding](../guides/sharded-databases.md) adds further differences.",
    ]
    return "\n".join(lines) + "\n"


if __name__ == "__main__":
    print(document(), end="")

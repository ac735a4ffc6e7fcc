"""The table of all commands that the clients of a member may send. `local_commands.py` collects its specs."""

from collections.abc import Mapping

from raftkv.acl.rules import added_categories, rule_finder
from raftkv.commands.command import DIRTY, LOCAL, Command
from raftkv.commands.specs import CATEGORIES
from raftkv.compiled import has_compiled
from raftkv.frontend.parts.audit import is_audited
from raftkv.frontend.pings import PING_NAMES
from raftkv.redis.registry import BUILT_IN
from raftkv.runtime.member import Member
from raftkv.settings import FRAME_SLACK_BYTES, Settings


def command_bytes_max(settings: Settings) -> int:
    """The largest command that is executed. It has to fit into a frame between members."""
    return settings.peer.frame_bytes_max - FRAME_SLACK_BYTES


class CommandTable(dict[bytes, Command]):
    """Name -> spec. Every name is there in upper and in lower case."""

    def __init__(self, member: Member, commands: Mapping[bytes, Command]) -> None:
        super().__init__(commands)
        self._of_group = member.replica.commands
        self.specs = tuple({spec.name: spec for spec in commands.values()}.values())
        added = added_categories(self.specs)
        self.categories = (*CATEGORIES, *added)
        self.find_for_rule = rule_finder(commands, added)
        self.bytes_max = command_bytes_max(member.settings)
        machine = member.replica.machine_info
        self.kinds_with_blocking = {
            name: (abs(spec.arity) if spec.kind is DIRTY else spec.arity, int(spec.kind))
            for name, spec in commands.items()
            if (name in PING_NAMES or (spec.kind is not LOCAL and name in machine.commands))
            # See `function_restore.py`, `parts/bitmap_restores.py` and `script_debugging.py`.
            and spec.name not in ("function", "restore", "script")
            and not (member.audit is not None and is_audited(spec))
        }
        """The index for the hot loops: name -> (arity, kind), for the commands that need no dispatcher. A dirty read
        with more arguments than it must have, as with MAXLAG, does not fit its arity here."""

        self.blocking = frozenset(name for name in self.kinds_with_blocking if commands[name].wait_ms is not None)
        self.kinds = {name: each for name, each in self.kinds_with_blocking.items() if name not in self.blocking}
        """The index without the commands that can block."""

        self.short_kinds = {
            name: each
            for name, each in self.kinds.items()
            if name in PING_NAMES or name.lower() not in machine.long_commands
        }
        """The same without the commands that may take long. Nobody has to ask for the cost of these."""

        self.without_fixed_keys = frozenset(
            name
            for name, spec in commands.items()
            if (not spec.key_specs or "no_mandatory_keys" in spec.flags) and name not in PING_NAMES
        )
        """The names of the commands that may reach the machine without a key."""

        self.checked_in_multi = PING_NAMES.union(
            name
            for name, spec in commands.items()
            if spec.kind is DIRTY or spec.subcommands or spec.in_transaction != "queued" or "no_multi" in spec.flags
        )
        """The names that MULTI does not queue without a closer look."""

        self.never_publishing = frozenset(
            name
            for name, spec in commands.items()
            if (spec.kind is LOCAL or spec is BUILT_IN.commands.get(name)) and spec.group != "scripting"
        )
        """The names of the commands for which the machine publishes nothing but keyspace notifications."""

    def lookup(self, name: bytes) -> Command | None:
        """The spec of a command, in whatever case its name is written."""
        return self.get(name) or self.get(name.lower())

    def find(self, argv: list[bytes]) -> Command | None:
        """The spec that [name] or [container, subcommand, ...] means. The rest of `argv` does not count."""
        spec = self.lookup(argv[0])
        return spec.subcommand(argv[1]) if spec is not None and spec.subcommands and len(argv) > 1 else spec

    def with_subcommands(self) -> list[Command]:
        """All specs, each followed by those of its subcommands."""
        return [each for spec in self.specs for each in (spec, *spec.subcommands)]

    def spec_of(self, argv: list[bytes]) -> Command | None:
        """The spec by which `argv` is executed."""
        spec = self.lookup(argv[0])
        if spec is None or not spec.is_divided or len(argv) == 1:
            return spec
        meant = spec.subcommand(argv[1])
        return spec if meant is None or meant.kind is LOCAL else self._of_group[spec.name.encode()]


@has_compiled
def lowest_kind(commands: list[list[bytes]], specs: dict[bytes, tuple[int, int]]) -> int | None:
    """Return the lowest kind of `commands`, which decides how they are executed together. None: at least one of them is
    not in `specs` (`CommandTable.kinds`), or has a wrong number of arguments."""
    find = specs.get
    lowest = int(LOCAL)
    for argv in commands:
        found = find(argv[0])
        if found is None:
            return None
        arity, kind = found
        length = len(argv)
        if length != arity and (arity > 0 or length < -arity):
            return None
        if kind < lowest:
            lowest = kind
    return lowest

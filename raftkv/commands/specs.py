"""How the built-in commands get their specs.

Each file with handlers has one `Specs`, named `command`. It holds what the commands of the file share, and is the
decorator of their handlers::

    command = Specs("set", acl="set")

    @command("sadd", -3, "write denyoom fast", keys="RW insert")
    def sadd(db, argv): ...

Only what decides behaviour stands there. The kind, most ACL categories and the positions of the keys follow from it.
The documentation is data (`documentation.py`).
"""

import importlib
import pkgutil
from collections.abc import Callable, Iterable, Mapping
from types import ModuleType
from typing import Any, Final

from raftkv.commands import documentation
from raftkv.commands.command import Command, Kind
from raftkv.commands.documentation import CommandDocs
from raftkv.commands.replies import Error, Reply, Simple

REDIS_VERSION: Final = "7.0.15"
"""The version of Redis whose commands all members have, also during a rolling upgrade. Scripts always see this one."""


class Spec(Command, frozen=True, kw_only=True, eq=False):
    """The spec of a built-in command. Its fields of documentation come from the data files, unless they are given."""

    in_redis: bool = True
    """False for a data command that Redis does not have. Comparisons with redis-server leave it out."""

    measures_member: bool = False
    """Whether a read tells about the process that answers, and not about the state. The conformance check of machines
    leaves it out of its logs."""

    event: str = ""
    """The keyspace notification of a write, if that is not the name of the command. A letter and a colon before it give
    another class than that of the group: "z:zadd" (`redis/notifications.py`)."""

    replaces: bool = False
    """Whether a write gives its key a new value or deadline, or removes it. A removed key then has no event but del."""

    script_steps: int = 0
    """How many steps of work each call from a script takes, however little it has to do. For most commands, the steps
    of the script are enough."""

    script_walk: int = 0
    """For how many elements of a long list, or bytes of a string, a call from a script takes one more step. This is
    little, so outside of scripts nobody counts it. But a script can call a command a hundred thousand times."""

    type_docs: CommandDocs | None = None
    """The documentation of the command's data type, if it has one. `DataType` sets it."""

    @property
    def docs(self) -> CommandDocs:
        return self.type_docs or documentation.general_docs()


def _from_data(field: str) -> property:
    given, default = (
        getattr(Command, field).__get__,
        getattr(Command(name="", arity=0, kind=Kind.READ, handler=id), field),
    )
    return property(
        lambda spec: spec.docs.facts(spec.name).get(field, default) if given(spec) == default else given(spec)
    )


for _field in "summary since complexity arguments history tips doc_flags deprecated_since replaced_by".split():  # noqa: SIM905
    setattr(Spec, _field, _from_data(_field))


class Specs:
    """The specs of one file. `group` is Redis's group of commands. It and `shared` are the defaults of all specs."""

    def __init__(self, group: str, **shared: Any) -> None:
        self.specs: list[Spec] = []
        self._shared = {"group": group, **shared}

    def __call__[Handler: Callable[..., Any]](
        self, name: str, arity: int, flags: str = "", **more: Any
    ) -> Callable[[Handler], Handler]:
        """Return the decorator that adds a spec. A subcommand has a name such as "client|kill".

        flags: Redis's flags in Redis's order, separated by spaces.
        more: `acl` has the ACL categories that do not follow from the flags, `keys` says which arguments are keys (see
            `key_spec`; semicolons separate several), and all others are fields of `Spec`.
        """

        def add(handler: Handler) -> Handler:
            self.specs.append(self._spec(name, arity, handler, flags, **self._shared | more))
            return handler

        return add

    def container(
        self,
        name: str,
        *others: Specs,
        arity: int = -2,
        flags: str = "",
        help_lines: tuple[str, ...] = (),
        help_acl: str = "",
        otherwise: Callable[..., Reply] | None = None,
        guard: Callable[[Any, Command], Error | None] | None = None,
        **more: Any,
    ) -> None:
        """Add the spec of a command with subcommands: those above in this file, those in `others`, and HELP.

        help_lines: the text of HELP. Without it, the text is made from the documentation. The machine's commands must
            give it, because a script or a session can store it: it must never change.
        otherwise: answers the name without a subcommand, if `arity` allows that.
        guard: gets each well-formed subcommand. If it returns an error, that is the answer.
        """

        def show_help(subject: Any, argv: list[bytes]) -> Reply:  # noqa: ARG001
            return help_reply(name, help_lines or documentation.help_lines(made.docs, name))

        def dispatch(subject: Any, argv: list[bytes]) -> Any:
            if len(argv) == 1 and otherwise is not None:
                return otherwise(subject, argv)
            meant = made.chosen(argv)
            if isinstance(meant, Error):
                return meant
            self._on_chosen(subject, meant)
            return (guard and guard(subject, meant)) or meant.handler(subject, argv)

        fields = self._shared | {"acl": ""} | more
        inner = [spec for each in (self, *others) for spec in each.specs if spec.name.startswith(f"{name}|")]
        inner.append(self._spec(f"{name}|help", 2, show_help, "loading stale", acl=help_acl, group=fields["group"]))
        made = self._spec(name, arity, dispatch, flags, subcommands=tuple(inner), **fields)
        self.specs.append(made)

    @property
    def commands(self) -> tuple[Spec, ...]:
        """The specs without subcommands, which are inside their containers."""
        return tuple(spec for spec in self.specs if "|" not in spec.name)

    def _on_chosen(self, subject: Any, subcommand: Command) -> None:
        """A container is about to call the handler of this subcommand with `subject`."""

    def _kind(self, flags: list[str]) -> Kind:
        return Kind.WRITE if "write" in flags else Kind.READ

    def _spec(
        self, name: str, arity: int, handler: Callable[..., Any], flags: str, acl: str = "", keys: str = "", **more: Any
    ) -> Spec:
        flag_list = flags.split()
        key_specs = tuple(key_spec(each) for each in keys.split("; ") if each)
        fixed = [each for each in key_specs if (each["begin_search"]["type"], each["find_keys"]["type"]) == _FIXED]
        if len(fixed) < len(key_specs):
            flag_list.append("movablekeys")
        categories = _categories(flag_list, acl)
        more = {"kind": self._kind(flag_list), "keys": _positions(fixed), "categories": categories, **more}
        return Spec(name=name, arity=arity, handler=handler, flags=tuple(flag_list), key_specs=key_specs, **more)


def specs_in(package: ModuleType) -> tuple[Spec, ...]:
    """Return the commands of all files of a package. Subcommands are inside their containers."""
    names = sorted(each.name for each in pkgutil.iter_modules(package.__path__))
    found = (getattr(importlib.import_module(f"{package.__name__}.{name}"), "command", None) for name in names)
    return tuple(spec for each in found if isinstance(each, Specs) for spec in each.commands)


def help_reply(name: str, lines: Iterable[str]) -> Reply:
    """Return the reply of a HELP subcommand: `lines` between the first and the last line, which are the same for all
    commands."""
    first = f"{name.upper()} <subcommand> [<arg> [value] [opt] ...]. Subcommands are:"
    return [Simple(line) for line in (first, *lines, "HELP", "    Lists the subcommands.")]


CATEGORIES: Final = (
    *("keyspace", "read", "write", "set", "sortedset", "list", "hash", "string", "bitmap", "hyperloglog", "geo"),
    *("stream", "pubsub", "admin", "fast", "slow", "blocking", "dangerous", "connection", "transaction", "scripting"),
)
"""The ACL categories of Redis, in the order in which it lists them. A data type may bring its own."""


def _categories(flags: list[str], acl: str) -> tuple[str, ...]:
    told = {*acl.split(), *flags}  # write, admin, fast, blocking and pubsub are both flags and categories
    if "fast" not in told:
        told.add("slow")
    if "admin" in flags:
        told.add("dangerous")
    if "readonly" in flags and "scripting" not in told:  # Redis does not count EVAL_RO as @read
        told.add("read")
    own = [name for name in acl.split() if name not in CATEGORIES]
    return tuple(f"@{name}" for name in (*CATEGORIES, *own) if name in told)


_FIXED: Final = ("index", "range")
"""The types of a key spec whose keys are always at the same positions."""


def _positions(fixed: list[Mapping[str, Any]]) -> tuple[int, int, int]:
    """Return the keys in Redis's old format: (first, last, step)."""
    if not fixed:
        return (0, 0, 0)
    first = fixed[0]["begin_search"]["spec"]["index"]
    begin, find = fixed[-1]["begin_search"]["spec"]["index"], fixed[-1]["find_keys"]["spec"]
    last = find["lastkey"]
    return (first, last if last < 0 else begin + last, find["keystep"])


def key_spec(text: str) -> Mapping[str, Any]:
    """Return a key spec in the format of COMMAND INFO. `text` has Redis's flags, and where the keys are. A note may
    follow after a colon.

    "RW insert": at position 1.
    "RW insert at 2", "RO at 2 to -1", "OW at 1 to -1 by 2": at these positions. Negative ones count from the end.
    "RO counted at 2": this position has the number of keys, and the keys follow it. With "by 2", each has a value.
    "OW after STORE from 6": after this optional keyword, which is searched from position 6 on.
    "RO half after STREAMS from 1": in the first half of all arguments after this keyword.
    "RO unknown": the keys cannot be found in the arguments, for example because the command has a pattern.
    """

    def part(type_: str, **fields: int | str) -> dict[str, Any]:
        return {"type": type_, "spec": fields}

    text, _, notes = text.partition(": ")
    begin, find = part("index", index=1), part("range", lastkey=0, keystep=1, limit=0)
    match text.split():
        case [*flags, "unknown"]:
            begin = find = part("unknown")
        case [*flags, "counted", "at", index]:
            begin, find = part("index", index=int(index)), part("keynum", keynumidx=0, firstkey=1, keystep=1)
        case [*flags, "counted", "at", index, "by", step]:
            begin, find = part("index", index=int(index)), part("keynum", keynumidx=0, firstkey=1, keystep=int(step))
        case [*flags, "half", "after", keyword, "from", start]:
            begin = part("keyword", keyword=keyword, startfrom=int(start))
            find = part("range", lastkey=-1, keystep=1, limit=2)
        case [*flags, "after", keyword, "from", start]:
            begin = part("keyword", keyword=keyword, startfrom=int(start))
        case tokens if "at" in tokens:
            flags, place = tokens[: tokens.index("at")], tokens[tokens.index("at") :]
            numbers = dict(zip(place[::2], map(int, place[1::2]), strict=True))
            first, last = numbers["at"], numbers.get("to", numbers["at"])
            begin = part("index", index=first)
            find = part("range", lastkey=last if last < 0 else last - first, keystep=numbers.get("by", 1), limit=0)
        case tokens:
            flags = tokens
    return ({"notes": notes} if notes else {}) | {"flags": flags, "begin_search": begin, "find_keys": find}

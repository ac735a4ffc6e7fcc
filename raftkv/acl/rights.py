"""What a user may do: decides whether a command is allowed, by the rules in `rules.py`.

`Rights.passes` is for the hot path. It knows for each command's name how to decide with little work. When it says no,
`Rights.denial` takes a full look, and finds the reason.

A decision depends on the rules, the command's spec, its arguments and its database, and on nothing else. So all members
that know the command decide alike. Scripts rely on this, because every member runs them.
"""

from collections.abc import Callable, Container, Iterable, Iterator, Sequence
from itertools import pairwise
from typing import Final, Literal, NamedTuple

from raftkv.acl.rules import ALL_CHANNELS, ALL_KEYS, BOTH, READ, WRITE, Find, Selector, User
from raftkv.commands.command import ADMIN, LOCAL, Command
from raftkv.commands.glob import steady_matcher
from raftkv.commands.keys import keys_of
from raftkv.commands.numbers import parse_integer
from raftkv.commands.replies import Error, printable

Check = Callable[[list[bytes]], bool]
"""Whether a command with these arguments is certainly allowed."""

_ACCESS: Final = {"access": READ, "insert": WRITE, "delete": WRITE, "update": WRITE}
"""Flag of a key spec -> the right that it needs. Commands that only ask about a key, such as EXISTS, need none of both:
any pattern that fits is enough."""

_PUBLISHING: Final = frozenset({"publish", "spublish"})
_SUBSCRIBING: Final = frozenset({"subscribe", "ssubscribe", "psubscribe"})
_SORTING: Final = frozenset({"sort", "sort_ro"})
_SORT: Final = 2, {b"limit": 2, b"get": 1, b"by": 1, b"store": 1}
_RADIUS: Final = {b"count": 1, b"store": 1, b"storedist": 1}
_OPTIONS: Final = {"sort": _SORT, "sort_ro": _SORT, "georadius": (6, _RADIUS), "georadiusbymember": (5, _RADIUS)}
"""Command -> the position of its first option, and how many arguments after each option belong to it."""

_IN_ALL_DATABASES: Final = frozenset({"flushall", "monitor", "sync", "raft.snapshot|read"})
_IN_DATABASE_0: Final = frozenset({"cluster|countkeysinslot", "cluster|getkeysinslot", "cluster|slot-stats"})

SCRIPTS: Final = frozenset({"eval", "evalsha", "eval_ro", "evalsha_ro", "fcall", "fcall_ro"})
"""Commands that execute other commands. The rights of their user go with them."""


class Denial(NamedTuple):
    """Why a command is not allowed.

    reason: "command", "key", "channel", "database", or "option" of SORT.
    what: the name of the command, the key, the channel or the option, or the number of the database.
    user: the name of the user. Scripts do not know it.
    """

    reason: str
    what: bytes
    position: int = 0
    user: bytes = b""

    @property
    def error(self) -> Error:
        if self.reason == "command":
            return Error(f"NOPERM {self.explanation}")
        if self.reason == "database":
            return Error("NOPERM No permissions to access database")
        if self.reason == "option":
            return Error(f"ERR {printable(self.what)} option of SORT denied due to insufficient ACL permissions.")
        return Error(f"NOPERM No permissions to access a {self.reason}")

    @property
    def explanation(self) -> str:
        """The reply of ACL DRYRUN."""
        verb = "run" if self.reason == "command" else "access"
        return f"User {printable(self.user)} has no permissions to {verb} the '{printable(self.what)}' {self.reason}"


_RANKS: Final = {"command": 0, "database": 1, "key": 2, "channel": 3}


def _always(argv: list[bytes]) -> bool:  # noqa: ARG001
    return True


def _completely(_argv: list[bytes]) -> bool:
    """Stands for `Rights.denial`. The bound method would be a reference cycle."""
    return False


def _never(argv: list[bytes]) -> bool:  # noqa: ARG001
    return False


class Patterns:
    """Tells whether a name fits any of some patterns. Most patterns are a text with a star at the end, and `startswith`
    compares a name with all of these at once."""

    def __init__(self, patterns: Iterable[bytes]) -> None:
        every = tuple(patterns)
        self.fit_all = b"*" in every
        literal = frozenset(each for each in every if not _has_special(each))
        simple = dict.fromkeys(each for each in every if each.endswith(b"*") and not _has_special(each[:-1]))
        others = [steady_matcher(each) for each in every if each not in literal and each not in simple]
        self._literal, self._prefixes, self._others = literal, tuple(each[:-1] for each in simple), others
        self.prefixes = tuple(filter(None, self._prefixes))
        """Each name that begins with one of these fits."""

    def fit(self, name: bytes) -> bool:
        """Whether a key or channel name matches one of the patterns."""
        if name.startswith(self._prefixes):
            return bool(name) or b"" in self._literal  # as in Redis, only the empty pattern fits an empty name
        return name in self._literal or _fits_any(name, self._others)

    def cover(self, prefix: bytes) -> bool:
        """Whether all names that begin with `prefix` certainly fit."""
        return prefix.startswith(self._prefixes)


def _has_special(pattern: bytes) -> bool:
    return any(mark in pattern for mark in b"*?[\\")


def judge(selector: Selector, name: bytes, covering: Container[bytes]) -> Literal[True] | tuple[bytes, ...]:
    """Return True if the rules allow a command, or else the first arguments with which they do. `covering`: its
    categories and its parent."""
    is_allowed = selector.begins_with_all
    first_arguments: tuple[bytes, ...] = ()
    for rule in selector.commands:
        target = rule[1:]
        if target == name or target in covering:
            is_allowed, first_arguments = rule.startswith(b"+"), ()
        elif target.startswith(name + b"|"):
            first_arguments += (target[len(name) + 1 :].lower(),)
    return is_allowed or first_arguments


class _Scope:
    """A selector, prepared for decisions."""

    def __init__(self, selector: Selector) -> None:
        self._selector = selector
        self._allowed: dict[str, bool | tuple[bytes, ...]] = {}
        self.has_all_keys = selector.keys == ALL_KEYS
        self.has_all_channels = selector.channels == ALL_CHANNELS
        self.databases = None if selector.databases is None else frozenset(selector.databases)
        self._channels = Patterns(selector.channels)
        self.keys = {
            need: Patterns(pattern for pattern, access in selector.keys if access & need == need)
            for need in (0, READ, WRITE, BOTH)
        }
        """What a command does with a key -> the patterns of keys with which it may do so."""

    def allows(self, spec: Command, parent: Command | None) -> bool | tuple[bytes, ...]:
        """Whether the rules for commands allow this one. Otherwise return the first arguments with which it is allowed.

        parent: the command of which `spec` is a subcommand."""
        allowed = self._allowed.get(spec.name)
        if allowed is None:
            allowed = self._allowed[spec.name] = "no_auth" in spec.flags or self._judge(spec, parent)
        return allowed

    def _judge(self, spec: Command, parent: Command | None) -> bool | tuple[bytes, ...]:
        covering = spec.categories if parent is None else (*spec.categories, parent.name, *parent.categories)
        allowed = judge(self._selector, spec.name.encode(), {each.encode() for each in covering})
        return allowed if allowed is True or (parent is None and not spec.subcommands) else ()

    def denial(
        self, spec: Command, parent: Command | None, argv: list[bytes], keys: list[tuple[bytes, int]], db: int | None
    ) -> Denial | None:
        allowed = self.allows(spec, parent)
        if allowed is not True and (not allowed or len(argv) < 2 or argv[1].lower() not in allowed):
            return Denial("command", spec.name.encode())
        if self.databases is not None:
            for arg in _databases_of(spec, argv, db):
                if parse_integer(arg) not in self.databases:
                    return Denial("database", arg)
        if not self.has_all_keys:
            for position, (key, need) in enumerate(keys):
                if not self.keys[need].fit(key):
                    return Denial("key", key, position)
        if not self.has_all_channels:
            return self._channel_denial(spec.name, argv)
        return None

    def _channel_denial(self, name: str, argv: list[bytes]) -> Denial | None:
        if name in _PUBLISHING:
            channels = argv[1:2]
        elif name in _SUBSCRIBING:
            channels = argv[1:]
        else:
            return None
        for position, channel in enumerate(channels):
            if not self.may_hear(channel, is_pattern=name == "psubscribe"):
                return Denial("channel", channel, position)
        return None

    def may_hear(self, channel: bytes, *, is_pattern: bool) -> bool:
        """Whether the rules for channels allow this one. A pattern must stand in the rules literally, because it could
        fit more channels than the user may hear."""
        if self.has_all_channels:
            return True
        return channel in self._selector.channels if is_pattern else self._channels.fit(channel)


class Rights:
    """The rights of one user. `find`: finds the specs of commands. `name`: of the user, for errors."""

    def __init__(self, user: User, find: Find, name: bytes = b"") -> None:
        self._name = name
        self._find = find
        self._scopes = [_Scope(selector) for selector in user.selectors]
        self._checks: dict[bytes, Check] = {}
        """Name of a command, as clients write it -> how to decide quickly."""

        self._key_prefixes: dict[bytes, tuple[bytes, ...]] = {}
        """The same for a command with one key -> it passes if its key has one of these prefixes."""

        self._script_keys: dict[bytes, list[Patterns]] = {}
        """The same for a script -> it is allowed if all its keys fit one of these."""

    # ---- quickly

    def passes(self, argv: list[bytes]) -> bool:
        """Whether a command is certainly allowed in every database, and needs no preparation either. This is the fast
        path: if the answer is no, ask `denial`."""
        prefixes = self._key_prefixes.get(argv[0])
        if prefixes and len(argv) > 1 and argv[1].startswith(prefixes):
            return True
        check = self._checks.get(argv[0])
        if check is None:
            check = self._prepare(argv[0])
        return self.denial(argv) is None if check is _completely else check(argv)

    def all_pass(self, commands: list[list[bytes]]) -> bool:
        for argv in commands:  # noqa: SIM110 (`all` takes longer)
            if not self.passes(argv):
                return False
        return True

    def allows(self, argv: list[bytes], db: int) -> bool:
        """Whether there is no `denial`. Quick for common commands and for scripts."""
        for patterns in self._script_keys.get(argv[0], ()):
            if _declared_keys_fit(argv, patterns):
                return True
        return self.passes(argv) or self.denial(argv, db) is None

    def _prepare(self, name: bytes) -> Check:
        spec = self._find(name)
        if spec is None:
            return _never
        check = self._quick_check(spec)
        if name not in (spec.name.encode(), spec.name.upper().encode()):  # a client can write a name in very many ways
            return check
        self._checks[name] = check
        patterns = [scope.keys[_need_of(spec)] for scope in self._scopes_allowing(spec)]
        if spec.name in SCRIPTS:
            self._script_keys[name] = patterns
        elif spec.keys[:2] == (1, 1) and check not in (_never, _completely):
            self._key_prefixes[name] = tuple(prefix for each in patterns for prefix in each.prefixes)
        return check

    def _scopes_allowing(self, spec: Command) -> list[_Scope]:
        """Return the selectors that allow a command in every database."""
        return [scope for scope in self._scopes if scope.databases is None and scope.allows(spec, None) is True]

    def _quick_check(self, spec: Command) -> Check:
        if spec.name in SCRIPTS or spec.is_system:
            return _never
        if spec.name == "exec" and self._scopes_allowing(spec):
            return lambda argv: len(argv) == 1
        if spec.subcommands or spec.name in _PUBLISHING | _SUBSCRIBING | _SORTING or "movablekeys" in spec.flags:
            return _completely
        scopes = self._scopes_allowing(spec)
        if any(scope.has_all_keys or not spec.keys[0] for scope in scopes):
            return _always
        fits = [scope.keys[_need_of(spec)].fit for scope in scopes]
        if spec.name == "set":
            writable = [scope.keys[WRITE].fit for scope in scopes]
            return lambda argv: len(argv) > 1 and _fits_any(argv[1], fits if _also_reads(argv) else writable)
        first, last, step = spec.keys
        if last != first:
            stop = last + 1 or None
            return lambda argv: len(argv) > first and any(all(map(fit, argv[first:stop:step])) for fit in fits)
        if len(fits) != 1:
            return lambda argv: len(argv) > first and _fits_any(argv[first], fits)
        [fit] = fits
        return lambda argv: len(argv) > first and fit(argv[first])

    # ---- completely

    def denial(self, argv: list[bytes], db: int | None = None) -> Denial | None:
        """Why the user may not send this command, or the one in a RAFT.ONCE. None: the user may, or there is no such
        command. `db`: the selected database. None: it may be any."""
        spec, parent = self._find(argv[0]), None
        if spec is not None and spec.subcommands and len(argv) > 1:
            spec, parent = spec.subcommand(argv[1]), spec
        if spec is None:
            return None
        if spec.name == "raft.once" and len(argv) > 3 and (inner := self.denial(argv[3:], db)) is not None:
            return inner
        found = keys_of(spec, argv) if spec.takes(len(argv)) else None
        keys = list(_with_needs(found or ()))
        keys += [(key, WRITE) for key in _overlooked(spec.name, argv)]
        denials = [scope.denial(spec, parent, argv, keys, db) for scope in self._scopes]
        if None not in denials:
            return max((each for each in denials if each is not None), key=_rank)._replace(user=self._name)
        if spec.name in _SORTING and (option := _option_for_other_keys(argv)):
            allowing = (scope for scope, denial in zip(self._scopes, denials, strict=True) if denial is None)
            if not any(scope.keys[READ].fit_all for scope in allowing):
                return Denial("option", option)
        if spec.name == "client|tracking" and b"bcast" in map(bytes.lower, argv):
            return self._tracking_denial(argv)
        return None

    def _tracking_denial(self, argv: list[bytes]) -> Denial | None:
        """A client that hears of all keys with some prefix (CLIENT TRACKING with BCAST) must have the right to read
        them."""
        prefixes = [value for option, value in pairwise(argv) if option.lower() == b"prefix"] or [b""]
        denied = (prefix for prefix in prefixes if not self.may_hear_of_keys(prefix))
        return next((Denial("key", prefix, user=self._name) for prefix in denied), None)

    def prefix_denial(
        self, spec: Command, argv: list[bytes], db: int, prefixes: Sequence[bytes], *, writes: bool = False
    ) -> Denial | None:
        """Why a command may not read, or write, all keys with these prefixes. One selector must allow it all."""
        scopes = [scope for scope in self._scopes if scope.denial(spec, None, argv, [], db) is None]
        for prefix in prefixes:
            scopes = [scope for scope in scopes if scope.keys[WRITE if writes else READ].cover(prefix)]
            if not scopes:
                return Denial("key", prefix + b"*", user=self._name)
        return None

    def may_read(self, db: int, key: bytes) -> bool:
        """Whether the user has read permission for a key, whatever commands it may send."""
        scopes = (scope for scope in self._scopes if scope.databases is None or db in scope.databases)
        return any(scope.keys[READ].fit(key) for scope in scopes)

    def may_hear_of_keys(self, prefix: bytes) -> bool:
        """Whether the user may read all keys that begin with `prefix`, in all databases."""
        return any(scope.databases is None and scope.keys[READ].cover(prefix) for scope in self._scopes)

    def may_hear(self, channel: bytes, *, is_pattern: bool) -> bool:
        """Whether the user may have a subscription to this channel, or to this pattern."""
        return any(scope.may_hear(channel, is_pattern=is_pattern) for scope in self._scopes)


def _databases_of(spec: Command, argv: list[bytes], db: int | None) -> list[bytes]:
    """Return the numbers of the databases that a command uses. A star stands for all."""
    if spec.name in ("select", "swapdb"):
        return argv[1:]
    if spec.name in _IN_ALL_DATABASES:
        return [b"*"]
    if spec.name in _IN_DATABASE_0:
        return [b"0"]
    if spec.kind in (LOCAL, ADMIN):
        has_data = spec.name in ("watch", "clusterscan") or "module" in spec.flags
        has_data |= spec.name == "exec" and len(argv) > 1
    else:
        has_data = not spec.is_system and (spec.group != "scripting" or spec.name in SCRIPTS)
    selected = [b"*" if db is None else b"%d" % db] if has_data else []
    if spec.name == "copy":
        return selected + [value for option, value in pairwise(argv[3:]) if option.lower() == b"db"]
    return selected + argv[2:3] if spec.name == "move" else selected


def _rank(denial: Denial) -> tuple[int, int]:
    """Redis reports the denial that came closest to being none."""
    return _RANKS[denial.reason], denial.position


def _with_needs(keys: Iterable[tuple[bytes, list[str]]]) -> Iterator[tuple[bytes, int]]:
    """Yield each key with the right that the command needs for it."""
    known: list[str] | None = None
    need = 0
    for key, flags in keys:
        if flags is not known:  # nearly all keys have the flags of the one before
            known, need = flags, _need(flags)
        if "not_key" not in flags:
            yield key, need


def _need(flags: Iterable[str]) -> int:
    need = 0
    for flag in flags:
        need |= _ACCESS.get(flag, 0)
    return need


def _need_of(spec: Command) -> int:
    """Return the right that is enough for each key of a command."""
    needs = {_need(key_spec["flags"]) for key_spec in spec.key_specs}
    return needs.pop() if len(needs) == 1 else BOTH


def _declared_keys_fit(argv: list[bytes], patterns: Patterns) -> bool:
    """Whether a script has a valid number of keys, and all of them fit."""
    count = parse_integer(argv[2]) if len(argv) > 2 else None
    return count is not None and count >= 0 and all(map(patterns.fit, argv[3 : 3 + count]))


def _fits_any(key: bytes, fits: Sequence[Callable[[bytes], bool]]) -> bool:
    for fit in fits:  # noqa: SIM110 (a generator takes longer)
        if fit(key):
            return True
    return False


def _also_reads(argv: list[bytes]) -> bool:
    """Whether this SET replies with the old value."""
    return len(argv) > 3 and any(arg.lower() == b"get" for arg in argv[3:])


def _overlooked(name: str, argv: list[bytes]) -> list[bytes]:
    """Return the key that a command writes although `keys_of` may not find it, as in Redis: the key of a PFMERGE
    without sources, and the last key of ``SORT a STORE get STORE b`` or ``GEORADIUS a 1 1 1 km STORE a STORE b``."""
    if name == "pfmerge":
        return argv[1:] if len(argv) == 2 else []
    if name not in _OPTIONS:
        return []
    return [value for option, value in _options(name, argv) if option in (b"store", b"storedist")][-1:]


def _option_for_other_keys(argv: list[bytes]) -> bytes:
    """Return the option with which this SORT reads keys that its arguments do not name: BY with a star, or GET. Nobody
    can tell which keys these are, so the user needs the right to read all keys."""
    options = _options("sort", argv)
    return next((each.upper() for each, value in options if each == b"get" or (each == b"by" and b"*" in value)), b"")


def _options(name: str, argv: list[bytes]) -> Iterator[tuple[bytes, bytes]]:
    """Yield each option of a command in `_OPTIONS`, with the argument after it."""
    position, counts = _OPTIONS[name]
    while position < len(argv) - 1:
        option = argv[position].lower()
        yield option, argv[position + 1]
        position += 1 + counts.get(option, 0)

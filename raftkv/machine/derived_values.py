"""Follows an option through a machine's `__init__`, to find the values that are derived from it.

    if hold_minutes < 1:                        changes nothing
        raise ValueError("too short")
    seconds = 60 * hold_minutes                 hold_minutes -> seconds
    self._hold_ms = 1000 * seconds              seconds -> _hold_ms

Whatever a statement may change depends on everything that it mentions. An `if` or a loop counts as one statement, and
the order of statements is ignored. So in doubt, a value counts as derived.

Attributes and global variables have their plain names, as in `used_names.py`. Local variables have a prefix.
"""

import ast
import inspect
import linecache
import logging
from collections.abc import Iterator
from contextlib import suppress
from functools import cached_property, lru_cache
from types import FunctionType, ModuleType
from typing import Final, NamedTuple

from raftkv.machine.bytecode import global_variables, is_passed_on, loaded_attributes, names_in, only_stored_in
from raftkv.machine.declared.annotations import bare_signature
from raftkv.machine.used_names import Methods, functions_named, is_namespace, names_reached
from raftkv.machine.user_code import is_user_module

ANYTHING: Final = "*"
"""Stands for names that the code does not spell out, as in a call of `setattr`."""

SHARED: Final = "*shared"
"""Stands for the attributes of classes and modules, which any code can read without the machine."""

_LOG_LEVELS: Final = frozenset({"critical", "debug", "error", "exception", "fatal", "info", "warn", "warning"})
_REFLECTION: Final = frozenset({"__dict__", "__setattr__", "eval", "exec", "globals", "locals", "setattr", "vars"})


class _Flow(NamedTuple):
    """A dependency: each target may be derived from each source."""

    sources: set[str]
    targets: set[str]


def derived_from(kind: type, option: str, methods: Methods) -> set[str]:
    """Return the names of all values that may depend on an option. `methods`: those that `__init__` can call."""
    functions = [inspect.unwrap(vars(owner)["__init__"]) for owner in kind.__mro__ if "__init__" in vars(owner)]
    constructors = [_Function(each, methods) for each in functions if inspect.isfunction(each)]
    flows = [flow for index, each in enumerate(constructors) for flow in each.flows(constructors[index + 1 :])]
    names = {each.variable(option) for each in constructors[:1]}
    while more := {name for flow in flows if flow.sources & {ANYTHING, *names} for name in flow.targets} - names:
        names |= more
    return names


class _Function:
    """A constructor, or a function that it calls. `methods`: None if it cannot reach the machine."""

    def __init__(self, function: FunctionType, methods: Methods | None) -> None:
        self._function, self._methods = function, methods or {}
        self._reaches_machine = methods is not None
        self._code = code = function.__code__
        self._parameters = list(bare_signature(function, follow_wrapped=False).parameters)
        self._self = code.co_varnames[0] if code.co_argcount else ""
        self._globals = global_variables(code)

    @cached_property
    def _definition(self) -> ast.FunctionDef | None:
        return _definition_of(self._function)

    def variable(self, name: str) -> str:
        return name if name in self._globals else f"{id(self._function)}:{name}"

    def flows(self, bases: list[_Function]) -> Iterator[_Flow]:
        """Yield the flows of values within this constructor.

        `bases`: the constructors that follow this one in the MRO.
        """
        if not is_user_module(self._function.__module__ or ""):
            yield _Flow(set(map(self.variable, self._parameters)), {ANYTHING})
            return
        if self._definition is None:
            yield from self._flows_without_source()
            return
        for statement in self._definition.body:
            match statement:
                case ast.Assign([ast.Tuple(targets)], ast.Tuple(values)) if len(targets) == len(values):
                    for target, value in zip(targets, values, strict=True):
                        yield self._flow(ast.Assign([target], value))
                case ast.Expr(ast.Call(ast.Attribute(_, "__init__")) as call):
                    is_super = ast.unparse(call).startswith("super(")
                    for base in bases[:1] if is_super else bases:
                        yield from self._flows_into(base, call)
                case _:
                    yield self._flow(statement)

    def _flow(self, statement: ast.stmt) -> _Flow:
        """A `return` decides about all later statements."""
        sources = self._sources(statement)
        returns = not isinstance(statement, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef) and any(
            isinstance(each, ast.Return) for each in ast.walk(statement)
        )
        assert self._definition is not None
        body = self._definition.body
        decided = body[body.index(statement) :] if returns else [statement]
        return _Flow(sources, {name for each in decided for name in self._changed(each, set())})

    def _flows_into(self, base: _Function, call: ast.Call) -> Iterator[_Flow]:
        """An argument whose parameter is unknown, as with `*args`, may reach all parameters."""
        positional = [each for each in call.args if not self._is_self(each)]
        is_unpacked = any(isinstance(each, ast.Starred) for each in positional)
        names = iter(() if is_unpacked else base._code.co_varnames[1 : base._code.co_argcount])
        arguments = [(next(names, None), each) for each in positional]
        for name, value in arguments + [(each.arg, each.value) for each in call.keywords]:
            parameters = [name] if name and name in base._parameters else base._parameters
            yield _Flow(self._sources(value), set(map(base.variable, parameters)))

    def _flows_without_source(self) -> Iterator[_Flow]:
        """Yield the flows that the bytecode shows. For example, the `__init__` that `dataclass` generates has no
        source."""
        for name in self._parameters[1:]:
            attribute = only_stored_in(self._code, name)
            yield _Flow({self.variable(name)}, {attribute or ANYTHING})
        loaded = loaded_attributes(self._code)
        if is_passed_on(self._code, self._self) or _REFLECTION.intersection(names_in(self._code)):
            loaded.add(ANYTHING)
        yield _Flow(loaded | names_reached(loaded, self._methods), {ANYTHING})

    # ---- what a statement reads

    def _sources(self, node: ast.AST) -> set[str]:
        names = set(self._mentioned(node))
        return names | names_reached(names, self._methods) | ({ANYTHING} if names & _REFLECTION else set())

    def _mentioned(self, node: ast.AST) -> Iterator[str]:
        match node:
            case ast.Name(name):
                yield ANYTHING if self._is_self(node) else self.variable(name)
            case ast.Attribute(owner, name):
                yield from self._attributes(name)
                if not self._is_self(owner):
                    yield from self._mentioned(owner)
            case ast.Call(ast.Name("type" | "super"), [*_, last]) if self._is_self(last):
                pass
            case _:
                for child in ast.iter_child_nodes(node):
                    yield from self._mentioned(child)

    def _is_self(self, node: ast.AST) -> bool:
        return isinstance(node, ast.Name) and node.id == self._self

    def _attributes(self, name: str) -> set[str]:
        """The compiler turns `__limit` into `_Shop__limit`."""
        return {name, *(each for each in names_in(self._code) if name.startswith("__") and each.endswith(name))}

    # ---- what a statement may change

    def _changed(self, node: ast.AST, seen: set[FunctionType]) -> Iterator[str]:
        """Yield the variables and attributes that `node` may change.

        `seen`: the functions whose changes are already included.
        """
        match node:
            case ast.Raise() | ast.Assert() | ast.comprehension():  # the variable of a comprehension is its own
                return
            case ast.Expr(ast.Call() as call) if self._is_log_call(call):
                return
            case ast.Name(name) | ast.Attribute(_, name) if name in _REFLECTION or name == "__init__":
                yield ANYTHING
            case ast.Name(name, ast.Store()) | ast.FunctionDef(name) | ast.AsyncFunctionDef(name) | ast.ClassDef(name):
                yield self.variable(name)
            case ast.Attribute(owner, name, ast.Store()):
                shared = self._shared(owner)
                # An attribute of some object in a library may have the name of one that a write uses.
                yield from self._attributes(name) if shared or self._reaches_machine else {SHARED}
                yield from self._holders(owner) | shared
                yield from self._changed_by(self._methods.get(name, []), seen)  # the setter of a property
            case ast.Subscript(owner, _, ast.Store() | ast.Del()):
                yield from self._holders(owner) | self._shared(owner)
            case ast.Call(callee):
                yield from self._holders(callee.value if isinstance(callee, ast.Attribute) else callee)
                yield from self._changed_by_call(node, seen)
            case ast.Expr(ast.Call(_, positional, keywords)):  # it may fill an argument, since its result is unused
                for argument in (*positional, *(each.value for each in keywords)):
                    is_option = ast.unparse(argument).rpartition(".")[2].lstrip("_") in self._parameters
                    if not is_option:
                        yield from self._holders(argument)
        for child in ast.iter_child_nodes(node):
            yield from self._changed(child, seen)

    def _is_log_call(self, call: ast.Call) -> bool:
        match call.func:
            case ast.Name("print"):
                return True
            case ast.Attribute(owner, name) if not self._is_self(owner):
                return name in _LOG_LEVELS or (name == "log" and len(call.args) > 1)
        return False

    def _shared(self, node: ast.AST) -> set[str]:
        """Return SHARED if a path begins at a class or a module, as `prices.RATES` and `type(self)` do."""
        match node:
            case ast.Call(ast.Name("type")) | ast.Attribute(_, "__class__") | ast.Name("cls"):
                return {SHARED}
            case ast.Attribute(owner) | ast.Subscript(owner):
                return self._shared(owner)
            case ast.Name(name) if name in self._globals and is_namespace(self._function.__globals__.get(name)):
                return {SHARED}
        return set()

    def _changed_by_call(self, call: ast.Call, seen: set[FunctionType]) -> Iterator[str]:
        """A function of another module reaches the machine only if it gets it. Otherwise a `setattr` deep in a library
        would replicate the option of an effect."""
        names = set(self._mentioned(call.func))
        gets_self = self._reaches_machine and ANYTHING in self._mentioned(call)
        yield from self._changed_by([each for name in names for each in self._methods.get(name, ())], seen)
        for function in functions_named(names, self._function):
            if function.__name__ == "__init__" and not gets_self:
                continue
            if gets_self or not self._reaches_machine or function.__module__ == self._function.__module__:
                yield from self._changed_by([function], seen)
            else:
                changed = _Function(function, None)._changed_by_body({function})
                yield from (SHARED if name == ANYTHING else name for name in changed)

    def _changed_by(self, functions: list[FunctionType], seen: set[FunctionType]) -> Iterator[str]:
        for function in set(functions) - seen:
            seen.add(function)
            yield from _Function(function, self._methods if self._reaches_machine else None)._changed_by_body(seen)

    def _changed_by_body(self, seen: set[FunctionType]) -> Iterator[str]:
        if self._definition is None:
            return names_in(self._code)
        return (name for each in self._definition.body for name in self._changed(each, seen))

    def _holders(self, node: ast.AST) -> set[str]:
        """Return the names through which a change of the object `node` is visible, as after `rates = self._rates`."""
        names = self._root(node)
        assert self._definition is not None
        for each in reversed(list(ast.walk(self._definition))):
            match each:
                case ast.Assign(targets, value):
                    aliases = self._root(value).union(*map(self._root, targets))
                case ast.AnnAssign(target, _, ast.expr() as value) | ast.For(target, value):
                    aliases = self._root(value) | self._root(target)
                case _:
                    continue
            if aliases & names:
                names |= aliases
        return names

    def _root(self, node: ast.AST) -> set[str]:
        """Return the name at which a path begins: `_rates` for `self._rates["tax"].steps`."""
        match node:
            case ast.Attribute(owner, name) if self._is_self(owner):
                return self._attributes(name)
            case ast.Attribute(owner) | ast.Subscript(owner) | ast.Call(ast.Attribute(owner)):
                return self._root(owner)
            case ast.Name(name) if name not in self._globals:
                return set() if self._is_self(node) else {self.variable(name)}
            case ast.Name(name) if _may_hold_values(self._function.__globals__.get(name)):
                return {name}
        return set()


def _may_hold_values(value: object) -> bool:
    """Whether a call can store an option in this global object. `math.ceil(option)` and `log.info(option)` do not."""
    return not (callable(value) or issubclass(type(value), ModuleType | logging.Logger | int | float | str | None))


def _definition_of(function: FunctionType) -> ast.FunctionDef | None:
    """Return the syntax tree of a function.

    None: there is no source file. Only some versions of Python keep other source, such as that of `python -c`.
    """
    code = function.__code__
    lines = [] if code.co_filename.startswith("<") else linecache.getlines(code.co_filename, function.__globals__)
    with suppress(SyntaxError):  # the file was edited after its import
        for node in _definitions_in("".join(lines)):
            if node.name == code.co_name:
                first_line = min([node.lineno, *(each.lineno for each in node.decorator_list)])
                if first_line == code.co_firstlineno:
                    return node
    return None


@lru_cache(maxsize=8)
def _definitions_in(source: str) -> list[ast.FunctionDef]:
    return [node for node in ast.walk(ast.parse(source)) if isinstance(node, ast.FunctionDef)]

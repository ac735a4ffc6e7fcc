"""Which variable does a name mean, which variables do closures share, and which values can a variable have.

The compiler asks this before it writes code. Everything is known from the text: a local variable of Lua can be changed
only where its name is visible.
"""

from dataclasses import dataclass, field
from typing import Final

from raftkv.lua import tree
from raftkv.lua.operations import LONG
from raftkv.lua.values import LimitError

LEVELS_MAX: Final = 100
"""How deep expressions and blocks may be nested. Lua allows 200. Python's own compiler would fail a little later."""

SIZE_MAX: Final = 30_000
"""How many expressions and blocks a program may have: about 3,000 lines. Compiling them takes up to a second."""

ARITHMETIC: Final = frozenset("+-*/%^")
COMPARISONS: Final = frozenset(("==", "~=", "<", "<=", ">", ">="))

UNKNOWN: Final = ""
"""The kind of a variable before its values are known."""

ANY: Final = "any"
"""The kind of an expression that may have values of several types."""

_KINDS_OF_CONSTANTS: Final = {float: "number", bytes: "string", bool: "boolean"}
_FUNCTION_SIZE: Final = 15
"""Compiling a function takes as long as this many expressions."""
_METHOD_SIZE: Final = 4
_LOOP_SIZE: Final = 2
"""The same for `a:b()` and for a loop."""

_ROUNDS_MAX: Final = 10


@dataclass(slots=True, eq=False)
class Variable:
    """A local variable.

    name: in Lua. code_name: in Python, where each variable has a name of its own.
    function: the Lua function that declares it.
    loop: the innermost loop of this function around the declaration, or None.
    kind: "number", "string" and so on, if all its values have this type. Otherwise ANY. A "string" is short.
    values: all expressions that the program assigns to it. None stands for a value of any type.
    """

    name: str
    code_name: str
    function: tree.FunctionBody
    loop: tree.Statement | None
    kind: str = UNKNOWN
    values: list[tree.Expression | None] = field(default_factory=list)


class Scopes:
    """All variables of a program.

    uses: the variable of each Name. A Name that is not in here is a global.
    declared: the variables that a statement or function declares, in the order of the text.
    shared_loops: loops whose body declares a variable that a closure uses. Each iteration needs new ones.
    with_varargs: functions that use `...`. In all others with this parameter, there is a table `arg` instead.
    elements: the nodes `KEYS` in `KEYS[1]`, where a global table is read at a place that the text names.
    whole: names of the globals that the program also uses in other ways.
    size: see `SIZE_MAX`.

    All but the last two contain the `id` of nodes.
    """

    def __init__(self, program: tree.FunctionBody, name: bytes, global_tables: frozenset[str]) -> None:
        self._name = name
        self._global_tables = global_tables
        self.uses: dict[int, Variable] = {}
        self.declared: dict[int, list[Variable]] = {}
        self.shared_loops: set[int] = set()
        self.with_varargs: set[int] = set()
        self.elements: set[int] = set()
        self.whole: set[str] = set()
        self._all: list[Variable] = []
        self._visible: dict[str, Variable] = {}
        self._hidden: list[tuple[str, Variable | None]] = []
        self._program = self._function = program
        self._loop: tree.Statement | None = None
        self._level = 0
        self.size = 0
        self._visit_function(program)
        self._find_kinds()

    def _refusal(self, message: bytes) -> LimitError:
        """Return the error for a program that cannot be compiled."""
        return LimitError(b"%b:%d: %b" % (self._name, max(1, self._function.line), message), 0)

    # ---- kinds

    def kind(self, node: tree.Expression) -> str:
        """Return the type of an expression's value, or ANY."""
        match node:
            case tree.Constant(value=value):
                if isinstance(value, bytes) and len(value) >= LONG:
                    return ANY
                return _KINDS_OF_CONSTANTS.get(value.__class__, ANY)
            case tree.Name():
                variable = self.uses.get(id(node))
                if variable is None:
                    return "table" if node.name in self._global_tables else ANY
                return variable.kind
            case tree.Parentheses(inner=inner):
                return self.kind(inner)
            case tree.Unary(operator=operator, operand=operand):
                if operator == "-":
                    return self._number_if(self.kind(operand))
                return "boolean" if operator == "not" else "number"
            case tree.Binary(operator=operator):
                if operator in COMPARISONS:
                    return "boolean"
                if operator not in ARITHMETIC:
                    return ANY
                left: tree.Expression = node
                while isinstance(left, tree.Binary) and left.operator in ARITHMETIC:
                    if self._number_if(self.kind(left.right)) is ANY:
                        return ANY
                    left = left.left
                return self._number_if(self.kind(left))
            case tree.TableConstructor():
                return "table"
            case tree.FunctionBody():
                return "function"
        return ANY

    @staticmethod
    def _number_if(kind: str) -> str:
        return "number" if kind in ("number", UNKNOWN) else ANY

    def _find_kinds(self) -> None:
        """Find the kinds of all variables. In `x = x + 1` the kind of x depends on itself, so this starts with UNKNOWN
        and repeats until nothing changes."""
        for _ in range(_ROUNDS_MAX):
            changed = False
            for variable in self._all:
                if variable.kind is ANY:
                    continue
                kinds = {ANY if value is None else self.kind(value) for value in variable.values} - {UNKNOWN}
                kind = kinds.pop() if len(kinds) == 1 else ANY if kinds else UNKNOWN
                if kind != variable.kind:
                    variable.kind = kind
                    changed = True
            if not changed:
                return
        for variable in self._all:
            variable.kind = ANY

    # ---- the walk through the tree

    def _declare(self, node: tree.Statement | tree.FunctionBody, names: list[str]) -> list[Variable]:
        variables = []
        for name in names:
            variable = Variable(name, f"{name}_{len(self._all)}", self._function, self._loop)
            self._all.append(variable)
            self._hidden.append((name, self._visible.get(name)))
            self._visible[name] = variable
            variables.append(variable)
        self.declared[id(node)] = variables
        return variables

    def _close_scope(self, start: int) -> None:
        """Forget the names that were declared since `start`."""
        while len(self._hidden) > start:
            name, before = self._hidden.pop()
            if before is None:
                del self._visible[name]
            else:
                self._visible[name] = before

    def _visit_function(self, function: tree.FunctionBody) -> None:
        self._count(_FUNCTION_SIZE)
        before = self._function, self._loop
        self._function, self._loop = function, None
        start = len(self._hidden)
        names = function.parameters
        if function.has_varargs and function is not self._program:
            names = [*names, "arg"]
        for variable in self._declare(function, names):
            variable.values.append(None)
        self._visit_block(function.block)
        self._close_scope(start)
        self._function, self._loop = before

    def _visit_loop(self, loop: tree.NumericFor | tree.GenericFor | tree.While, names: list[str]) -> None:
        self._count(_LOOP_SIZE)
        before, self._loop = self._loop, loop
        start = len(self._hidden)
        kind = tree.Constant(loop.line, 0.0) if isinstance(loop, tree.NumericFor) else None
        for variable in self._declare(loop, names):
            variable.values.append(kind)
        self._visit_block(loop.block)
        self._close_scope(start)
        self._loop = before

    def _visit_block(self, block: list[tree.Statement]) -> None:
        self._enter()
        start = len(self._hidden)
        for statement in block:
            self._visit_statement(statement)
        self._close_scope(start)
        self._level -= 1

    def _enter(self, levels: int = 1) -> None:
        self._level += levels
        if self._level > LEVELS_MAX:
            raise self._refusal(b"chunk has too many syntax levels")
        self._count(1)

    def _count(self, size: int) -> None:
        self.size += size
        if self.size > SIZE_MAX:
            raise self._refusal(b"script is too large")

    def _visit_statement(self, statement: tree.Statement) -> None:
        match statement:
            case tree.Local(names=names, values=values):
                self._visit_all(values)
                self._assign(self._declare(statement, names), values)
            case tree.LocalFunction(name=name, body=body):
                self._declare(statement, [name])[0].values.append(body)
                self._visit_function(body)
            case tree.Assign(targets=targets, values=values):
                self._visit_all(values)
                self._visit_all(targets)
                self._assign([self.uses.get(id(target)) for target in targets], values)
                tables = (target.table for target in targets if isinstance(target, tree.Index))
                self.whole.update(table.name for table in tables if isinstance(table, tree.Name))
            case tree.CallStatement(call=call):
                self._visit(call)
            case tree.Do(block=block):
                self._visit_block(block)
            case tree.While(condition=condition):
                self._visit(condition)
                self._visit_loop(statement, [])
            case tree.Repeat(block=block, condition=condition):
                before, self._loop = self._loop, statement
                start = len(self._hidden)
                self._enter()
                for each in block:
                    self._visit_statement(each)
                self._visit(condition)
                self._level -= 1
                self._close_scope(start)
                self._loop = before
            case tree.If(branches=branches, otherwise=otherwise):
                for condition, block in branches:
                    self._visit(condition)
                    self._visit_block(block)
                self._visit_block(otherwise)
            case tree.NumericFor(name=name, start=first, stop=stop, step=step):
                self._visit_all([first, stop] if step is None else [first, stop, step])
                self._visit_loop(statement, [name])
            case tree.GenericFor(names=names, values=values):
                self._visit_all(values)
                self._visit_loop(statement, names)
            case tree.Return(values=values):
                self._visit_all(values)

    @staticmethod
    def _assign(variables: list[Variable] | list[Variable | None], values: list[tree.Expression]) -> None:
        """Note the values of variables. Behind the last value there is nil, or another value of a call."""
        for place, variable in enumerate(variables):
            if variable is not None:
                variable.values.append(values[place] if place < len(values) else None)

    def _visit_all(self, nodes: list[tree.Expression] | list[tree.Name | tree.Index]) -> None:
        for node in nodes:
            self._visit(node)

    def _visit(self, node: tree.Expression) -> None:
        # The Python code of a.b, f() and a:b() is deeper than that of other expressions.
        levels = (
            1
            + isinstance(node, (tree.Index, tree.Call))
            + 2 * (isinstance(node, tree.Call) and node.method is not None)
        )
        self._enter(levels)
        while isinstance(node, tree.Binary):  # A chain such as a + b + c + ... may be long.
            if node.operator == "..":
                self._visit(node.left)
                node = node.right
            else:
                self._visit(node.right)
                node = node.left
        match node:
            case tree.Name(name=name):
                variable = self._visible.get(name)
                if variable is not None:
                    self.uses[id(node)] = variable
                    if variable.function is not self._function and variable.loop is not None:
                        self.shared_loops.add(id(variable.loop))
                elif id(node) not in self.elements:
                    self.whole.add(name)
            case tree.Varargs():
                self.with_varargs.add(id(self._function))
            case tree.Index(table=table, key=key):
                self._count(1)
                if isinstance(table, tree.Name) and table.name in self._global_tables and place_of(key):
                    self.elements.add(id(table))
                self._visit(table)
                self._visit(key)
            case tree.Call(function=function, arguments=arguments):
                self._count(1 if node.method is None else _METHOD_SIZE)
                self._visit(function)
                self._visit_all(arguments)
            case tree.Parentheses(inner=inner):
                self._visit(inner)
            case tree.Unary(operand=operand):
                self._visit(operand)
            case tree.TableConstructor(fields=fields):
                for key_or_none, value in fields:
                    if key_or_none is not None:
                        self._visit(key_or_none)
                    self._visit(value)
            case tree.FunctionBody():
                self._visit_function(node)
        self._level -= levels


def place_of(key: tree.Expression) -> int:
    """Return the place in an array that a key names in the text, such as 1. 0: the key is something else."""
    match key:
        case tree.Constant(value=float(place)) if place >= 1 and place.is_integer():
            return int(place)
    return 0

"""Translates the syntax tree of a Lua program to a Python function.

The result is built with Python's `ast` module, so no text of a script ever becomes Python text. Every Python node has
twice the line of its Lua node. An error finds its position ("user_script:3: ") in its traceback. The line of a method
call such as `a:b()` is odd, because Lua counts its arguments in another way.

**Variables.** Each local variable of Lua is a local variable of Python with a name of its own, such as `total_7`.
Python's closures share variables like those of Lua. There is one difference: in Lua, each iteration of a loop has new
variables. So if a closure uses a variable of a loop body, the body becomes a Python function named `block`, which each
iteration calls.

**Blocks.** Such a function returns None to go on, `()` for `break`, and `(result,)` for `return`. Python accepts 20
loops inside each other, so a loop that is nested deeper also moves into a `block`.

**Fast paths.** `scopes.py` finds out which variables are always numbers, and arithmetic with them is plain Python:

    x = x + i * 2       x_1 = x_1 + i_2 * 2.0

If the type is not known, the code tests it, and calls `operations.py` for everything but the common case:

    a + b               a_1 + b_2 if type(a_1) is type(b_2) is float else arithmetic(runtime, "+", a_1, b_2, names)
    t.name              t1 if (t1 := (t_1.hash if type(t_1) is table else NO_FIELDS).get(b"name")) is not None
                            else index(runtime, t_1, b"name", "local 't'")

Most scripts read KEYS and ARGV only at places that stand in the text. Then KEYS and ARGV are lists of Python, and not
tables. And `redis.call` gets a list of its arguments, because this is the form of a command:

    KEYS[1]                 KEYS[0] if KEYS else None
    redis.call("GET", k)    list.redis.call([b"GET", k_1], steps, True)

**Globals** cannot change, so `redis.call` is looked up once, when the script is compiled.

**Tail calls** are ordinary calls while few calls are on the stack. Beyond that, `tail_calls.py` makes them.

**Coroutines** need a second, resumable form of a program, which is written when the first one needs it. In this form
each function is a generator. It makes no calls itself, but asks `coroutines.py` for them:

    f(a)                (yield False, f_1, a_2)
    return f(a)         return (yield True, f_1, a_2)

**Steps.** Each iteration and each call takes one step. A block with many operations takes more
(`_OPERATIONS_PER_STEP`).

**Sandbox.** The code has no builtins. It reads only attributes of `Table` and `Runtime`, and its only names are those
of `Engine`'s namespace. Names of Lua variables end with a number, so they cannot be mistaken for one of these.
"""

import ast
from collections.abc import Callable, Container
from types import CodeType
from typing import Any, Final, NamedTuple

from raftkv.lua import tree
from raftkv.lua.operations import BLOCK_NAME
from raftkv.lua.scopes import ANY, COMPARISONS, Scopes, Variable, place_of
from raftkv.lua.tail_calls import ORDINARY_DEPTH_MAX
from raftkv.lua.values import CALL_DEPTH_MAX, TABLE_BYTES, Value

_OPERATIONS_PER_STEP: Final = 20
_CONSTRUCTOR_OPERATIONS: Final = 20
"""A table or a function costs as much as this many other operations."""

_EXPRESSION_BYTES: Final = 16
_CLOSURE_SIZE_MAX: Final = 120
"""A function keeps the variables that it shares. Their memory is estimated from its first expressions."""

_CALL_OPERATIONS: Final = 3
_LOOP_OPERATIONS: Final = 10
"""A loop costs this much even if it ends at once."""

_LOOPS_MAX: Final = 8
"""How many loops may be inside each other in one Python function."""

_CHAIN_MAX: Final = 16
"""After this many operators of a chain, or branches of an `if`, the code begins a new Python expression or
statement."""

_LIBRARY: Final = "lua."
"""Names of library functions begin with this, such as `lua.redis.call`."""

_WITH_LIST: Final = "list."
"""Names of library functions that get a list of their arguments begin with this, such as `list.redis.call`."""

ONLY_IN_SCRIPTS: Final = frozenset(("ARGV", "KEYS"))
"""Globals that each run of a script gets. A library of functions does not have them."""

_YIELD: Final = _LIBRARY + "coroutine.yield"
_LOAD: Final = ast.Load()
_STORE: Final = ast.Store()
_PLAIN_OPERATORS: Final = {"+": ast.Add(), "-": ast.Sub(), "*": ast.Mult()}
_COMPARISONS: Final = {"<": ast.Lt(), "<=": ast.LtE(), ">": ast.Gt(), ">=": ast.GtE()}
_ORDERS: Final = {"<": "less", "<=": "less_or_equal", ">": "less", ">=": "less_or_equal"}

_FRAME: Final[Any] = ast.parse(f"""
for _ in (steps := runtime.steps):
    break
else:
    raise OutOfSteps
if (depth := runtime.depth) >= {CALL_DEPTH_MAX}:
    raise stack_overflow()
try:
    pass
except Exception as error:
    raise leave(error)
finally:
    runtime.depth = depth
""")
"""The statements around the body of each function."""
_FIRST_STEP, _CHECK_DEPTH, _TRY = _FRAME.body
_ONE_STEP = ast.parse("for _ in steps: break\nelse: raise OutOfSteps").body[0]
_INLINE_STEPS = {1: _ONE_STEP} | {
    steps: ast.fix_missing_locations(ast.If(ast.Constant(True), [_ONE_STEP] * steps, [])) for steps in (2, 3, 4)
}
"""For so few steps, this is faster than a call of `spend`."""
_MAKES_GENERATOR = ast.parse("if False: yield").body[0]


class Globals(NamedTuple):
    """The globals of a program.

    libraries: the value of each global and of each field of a library, such as "redis" and "redis.call".
    with_list: see `Engine`.
    passed: tables that each run passes to the function, in alphabetical order: ARGV and KEYS, or none.
    """

    libraries: dict[str, Value]
    with_list: Container[str]
    passed: frozenset[str]


class Shape(NamedTuple):
    """How large a Lua function is. height: how deep its blocks are nested. size: its expressions and variables."""

    height: int
    size: int


class Compiled(NamedTuple):
    """A compiled program.

    takes_lists: each run must pass lists to the function, and not tables.
    shares_globals: it may look for KEYS and ARGV in the table `_G`, or load a text that does.
    shapes: by the name of the Python function.
    """

    code: CodeType
    takes_lists: bool
    shares_globals: bool
    shapes: dict[str, Shape]


def compile_program(
    program: tree.FunctionBody, scopes: Scopes, names: Globals, *, is_loaded: bool, is_resumable: bool
) -> Compiled:
    """Return the code of a Python function for a Lua program.

    is_loaded: the text comes from `loadstring` or `load`.
    is_resumable: write the form for coroutines.
    """
    writer = _Writer(program, scopes, names, is_loaded, is_resumable)
    function = writer.function(
        program, "main", [ast.arg(each, lineno=1, col_offset=0) for each in sorted(names.passed)]
    )
    # Scripts choose the names of loaded texts. Python would open a file of this name to show a warning.
    module = compile(ast.Module([function], []), "<lua>", "exec", dont_inherit=True, optimize=0)
    code = next(constant for constant in module.co_consts if isinstance(constant, CodeType))
    return Compiled(code, writer.takes_lists, writer.shares_globals, writer.shapes)


class _PythonFunction:
    """A Python function that is being written.

    is_block: it is a part of a Lua function.
    loops: how many loops are open in it.
    assigned: variables of outer functions that it changes.
    breaks, returns: a block gives its caller `()` or `(result,)`.
    height: how deep blocks are nested in it.
    """

    def __init__(self, is_block: bool) -> None:
        self.is_block = is_block
        self.height = 0
        self.loops = 0
        self.assigned: set[str] = set()
        self.breaks = False
        self.returns = False


class _Writer:
    """Writes the Python nodes. Methods for expressions return a node; methods for statements add to
    `self._statements`."""

    def __init__(
        self, program: tree.FunctionBody, scopes: Scopes, names: Globals, is_loaded: bool, is_resumable: bool
    ) -> None:
        self._scopes = scopes
        self._libraries, self._with_list, self._global_names = names
        self._is_loaded = is_loaded
        self._is_resumable = is_resumable
        self.shares_globals = not scopes.whole.isdisjoint(("_G", "load", "loadstring"))
        self.takes_lists = bool(names.passed) and not self.shares_globals and scopes.whole.isdisjoint(names.passed)
        self.shapes: dict[str, Shape] = {}
        self._expressions = 0
        self._chaining: set[int] = set()  # the `id` of functions with a tail call that may begin a long chain
        self._written: set[int] = set()
        self._line = 1
        self._lua_function = self._program = program
        self._python_function = _PythonFunction(False)
        self._homes: dict[Variable, _PythonFunction] = {}
        self._statements: list[ast.stmt] = []
        self._operations = 0
        self._temporaries = 0
        self._names = 0

    # ---- Python nodes

    @property
    def _place(self) -> int:
        """The line of the next Python node: see above."""
        return 2 * self._line

    def _name(self, name: str) -> ast.Name:
        return ast.Name(name, _LOAD, lineno=self._place, col_offset=0)

    def _target(self, name: str) -> ast.Name:
        return ast.Name(name, _STORE, lineno=self._place, col_offset=0)

    def _constant(self, value: Any) -> ast.Constant:
        return ast.Constant(value, lineno=self._place, col_offset=0)

    def _call(self, function: str | ast.expr, *arguments: ast.expr) -> ast.Call:
        called = self._name(function) if isinstance(function, str) else function
        return ast.Call(called, [*arguments], [], lineno=self._place, col_offset=0)

    def _attribute(self, value: ast.expr, name: str) -> ast.Attribute:
        return ast.Attribute(value, name, _LOAD, lineno=self._place, col_offset=0, end_lineno=self._place)

    def _choice(self, test: ast.expr, then: ast.expr, otherwise: ast.expr) -> ast.IfExp:
        return ast.IfExp(test, then, otherwise, lineno=self._place, col_offset=0)

    def _compare(self, left: ast.expr, *rest: ast.cmpop | ast.expr) -> ast.Compare:
        """Return a comparison such as `left is a is not b`."""
        operators = [each for each in rest if isinstance(each, ast.cmpop)]
        values = [each for each in rest if isinstance(each, ast.expr)]
        return ast.Compare(left, operators, values, lineno=self._place, col_offset=0)

    def _type(self, value: ast.expr) -> ast.Call:
        return self._call("type", value)

    def _hold(self, value: ast.expr) -> tuple[ast.expr, ast.expr]:
        """Return two nodes: one that computes the value, and one that reads it again."""
        if isinstance(value, (ast.Name, ast.Constant)):
            return value, value
        self._temporaries += 1
        name = f"t{self._temporaries}"
        return ast.NamedExpr(self._target(name), value, lineno=self._place, col_offset=0), self._name(name)

    def _assign(self, name: str, value: ast.expr) -> None:
        self._statements.append(ast.Assign([self._target(name)], value, lineno=self._place, col_offset=0))

    def _do(self, value: ast.expr) -> None:
        self._statements.append(ast.Expr(value, lineno=self._place, col_offset=0))

    def _if(self, test: ast.expr, then: list[ast.stmt], otherwise: list[ast.stmt] | None = None) -> ast.If:
        return ast.If(test, then, otherwise or [], lineno=self._place, col_offset=0)

    def _give_back(self, value: ast.expr) -> ast.Return:
        return ast.Return(value, lineno=self._place, col_offset=0)

    # ---- functions and blocks

    def function(self, node: tree.FunctionBody, name: str, parameters: list[ast.arg]) -> ast.FunctionDef:
        """Return the definition of a Lua function."""
        before = self._lua_function, self._python_function, self._statements, self._operations, self._temporaries
        self._lua_function, self._python_function = node, _PythonFunction(False)
        self._statements, self._operations, self._temporaries = [], 0, 0
        size_before = self._expressions + len(self._homes)
        variables = self._declare(node)
        self._line = node.line
        parameters = parameters + [self._parameter(each) for each in variables[: len(node.parameters)]]
        for variable in variables[len(node.parameters) :]:
            uses_varargs = id(node) in self._scopes.with_varargs
            self._assign(
                variable.code_name,
                self._constant(None)
                if uses_varargs
                else self._call("argument_table", self._name("runtime"), self._name("varargs")),
            )
        self._block(node.block)
        if self._operations >= _OPERATIONS_PER_STEP:
            self._statements.insert(0, self._spend())
        self._line = node.end_line
        self._statements.append(self._give_back(ast.List([], _LOAD, lineno=self._place, col_offset=0)))
        self._line = node.line
        self._written.add(id(node))
        height = self._python_function.height
        self.shapes[name] = Shape(height, self._expressions + len(self._homes) - size_before)
        if self._is_resumable:  # It must not touch the depth: Python ends a forgotten generator at any time.
            begin, end = [_FIRST_STEP], []
        else:
            begin, end = [_FIRST_STEP, _CHECK_DEPTH, self._go_deeper(1 + height)], _TRY.finalbody
        guarded = ast.Try(self._statements, _TRY.handlers, [], end, lineno=self._place, col_offset=0)
        body = [*self._nonlocal(), *begin, guarded]
        definition = self._definition(name, parameters, "varargs" if node.has_varargs else "_", body)
        self._lua_function, self._python_function, self._statements, self._operations, self._temporaries = before
        self._operations += _CONSTRUCTOR_OPERATIONS
        return definition

    def _go_deeper(self, levels: int) -> ast.stmt:
        """Return `runtime.depth = depth + levels`. The blocks of a function are calls of Python, so they count."""
        place = ast.Attribute(self._name("runtime"), "depth", _STORE, lineno=self._place, col_offset=0)
        depth = ast.BinOp(self._name("depth"), ast.Add(), self._constant(levels), lineno=self._place, col_offset=0)
        return ast.Assign([place], depth, lineno=self._place, col_offset=0)

    def _parameter(self, variable: Variable) -> ast.arg:
        return ast.arg(variable.code_name, lineno=self._place, col_offset=0)

    def _definition(
        self, name: str, parameters: list[ast.arg], rest: str | None, body: list[ast.stmt]
    ) -> ast.FunctionDef:
        """Return `def name(a=None, b=None, *rest): body`."""
        more = None if rest is None else ast.arg(rest, lineno=self._place, col_offset=0)
        defaults: list[ast.expr] = [self._constant(None)] * len(parameters)
        arguments = ast.arguments([], parameters, more, [], [], None, defaults)
        if self._is_resumable:
            body = [*body, _MAKES_GENERATOR]
        return ast.FunctionDef(name, arguments, body, [], lineno=self._place, col_offset=0)

    def _nonlocal(self) -> list[ast.stmt]:
        names = sorted(self._python_function.assigned)
        return [ast.Nonlocal(names, lineno=self._place, col_offset=0)] if names else []

    def _spend(self) -> ast.stmt:
        """Return the statement that takes the steps for a long block, and forget its operations."""
        steps, self._operations = divmod(self._operations, _OPERATIONS_PER_STEP)
        if steps in _INLINE_STEPS:
            return _INLINE_STEPS[steps]
        return ast.Expr(self._call("spend", self._constant(steps)), lineno=self._place, col_offset=0)

    def _block(self, block: list[tree.Statement]) -> None:
        for statement in block:
            self._temporaries = 0
            self._statement(statement)

    def _inner(self, write: Callable[[], None]) -> list[ast.stmt]:
        """Return the statements that `write` adds. They take their own steps if they are many. Otherwise the operations
        are left in `self._operations`, for the block around them."""
        before, self._statements = self._statements, []
        outer, self._operations = self._operations, 0
        write()
        statements, self._statements = self._statements, before
        if self._operations >= _OPERATIONS_PER_STEP:
            statements.insert(0, self._spend())
        self._operations += outer
        return statements or [ast.Pass(lineno=self._place, col_offset=0)]

    def _move(self, variables: list[Variable], write: Callable[[], None]) -> _PythonFunction:
        """Define a function `block` with the statements that `write` adds. Return what the function does."""
        before, self._python_function = self._python_function, _PythonFunction(True)
        for variable in variables:
            self._homes[variable] = self._python_function
        statements = self._inner(write)
        moved = self._python_function
        self._statements.append(
            self._definition(
                BLOCK_NAME, [self._parameter(each) for each in variables], None, [*self._nonlocal(), *statements]
            )
        )
        self._python_function = before
        before.height = max(before.height, moved.height + 1)
        return moved

    def _call_block(self, moved: _PythonFunction, variables: list[Variable]) -> None:
        """Call the function `block`, and go on as it says."""
        call: ast.expr = self._call(BLOCK_NAME, *(self._name(each.code_name) for each in variables))
        if self._is_resumable:
            call = ast.YieldFrom(call, lineno=self._place, col_offset=0)
        if not moved.breaks and not moved.returns:
            self._do(call)
            return
        first, signal = self._hold(call)
        then: list[ast.stmt] = []
        if moved.returns:
            self._python_function.returns = True
            result = ast.Subscript(signal, self._constant(0), _LOAD, lineno=self._place, col_offset=0)
            returned = self._give_back(signal if self._python_function.is_block else result)
            then.append(self._if(signal, [returned]) if moved.breaks else returned)
        if moved.breaks:
            then.append(ast.Break(lineno=self._place, col_offset=0))
        self._statements.append(self._if(self._compare(first, ast.IsNot(), self._constant(None)), then))

    # ---- statements

    def _statement(self, node: tree.Statement) -> None:
        self._line = node.line
        self._operations += 1
        match node:
            case tree.Local():
                self._local(node)
            case tree.LocalFunction(body=body):
                variable = self._declare(node)[0]
                self._statements.append(self.function(body, variable.code_name, []))
            case tree.Assign(targets=[target], values=[value]):
                self._set(target, value)
            case tree.Assign():
                self._set_several(node)
            case tree.CallStatement(call=call):
                self._do(self._function_call(call, is_seen=False))
            case tree.Do(block=block):
                self._block(block)
            case tree.If():
                self._conditional(node)
            case tree.Return(values=values):
                result = self._result(values)
                if self._python_function.is_block:
                    self._python_function.returns = True
                    result = ast.Tuple([result], _LOAD, lineno=self._place, col_offset=0)
                self._statements.append(self._give_back(result))
            case tree.Break():
                self._statements.append(self._break())
            case _:
                if self._python_function.loops < _LOOPS_MAX:
                    self._loop(node)
                else:
                    self._call_block(self._move([], lambda: self._loop(node)), [])

    def _declare(self, node: tree.Statement | tree.FunctionBody) -> list[Variable]:
        variables = self._scopes.declared.get(id(node), [])
        for variable in variables:
            self._homes[variable] = self._python_function
        return variables

    def _local(self, node: tree.Local) -> None:
        names, values = node.names, node.values
        if len(values) < len(names) and values and _has_several(values[-1]):
            result = self._call("adjust", self._list(values), self._constant(len(names)))
            targets = [self._target(each.code_name) for each in self._declare(node)]
            target = ast.Tuple([*targets], _STORE, lineno=self._place, col_offset=0)
            self._statements.append(ast.Assign([target], result, lineno=self._place, col_offset=0))
            return
        codes = [self._expression(value) for value in values]
        self._line = node.line
        for place, variable in enumerate(self._declare(node)):
            self._assign(variable.code_name, codes[place] if place < len(codes) else self._constant(None))
        for code in codes[len(names) :]:
            self._do(code)

    def _set(self, target: tree.Name | tree.Index, value: tree.Expression) -> None:
        """Write an assignment to one variable or field."""
        if isinstance(target, tree.Name):
            self._store(target, self._expression(value))
            return
        table = self._expression(target.table)
        key = self._expression(target.key)
        code = self._expression(value)
        if self._is_read_late(target.table) or self._is_read_late(target.key):
            table = table if self._is_read_late(target.table) else self._keep(table)
            key = key if self._is_read_late(target.key) else self._keep(key)
            code = self._keep(code)
        self._line = target.line
        self._do(self._call("assign", self._name("runtime"), table, key, code, self._described(target.table)))

    def _is_read_late(self, node: tree.Expression) -> bool:
        """Return whether this operand of an assignment is a variable that the value may change. `t.x = f()` uses the
        `t` that `f` has left, if `t` is a local variable of this function."""
        variable = self._scopes.uses.get(id(node))
        return variable is not None and len(variable.values) > 1 and variable.function is self._lua_function

    def _store(self, target: tree.Name, value: ast.expr) -> None:
        """Write an assignment to a variable."""
        variable = self._scopes.uses.get(id(target))
        self._line = target.line
        if variable is None:
            self._do(self._call("set_global", value))
            return
        if self._homes[variable] is not self._python_function:
            self._python_function.assigned.add(variable.code_name)
        self._assign(variable.code_name, value)

    def _set_several(self, node: tree.Assign) -> None:
        """Write `a, b.c = x, y`: first all operands, then all values, then the assignments from right to left."""
        places: list[tuple[ast.expr, ast.expr] | None] = []
        for target in node.targets:
            if isinstance(target, tree.Name):
                places.append(None)
            else:
                places.append((self._keep(self._expression(target.table)), self._keep(self._expression(target.key))))
        values: list[ast.expr]
        if len(node.values) < len(node.targets) and _has_several(node.values[-1]):
            count = len(node.targets)
            kept = self._keep(self._call("adjust", self._list(node.values), self._constant(count)))
            values = [
                ast.Subscript(kept, self._constant(place), _LOAD, lineno=self._place, col_offset=0)
                for place in range(count)
            ]
        else:
            values = [self._keep(self._expression(value)) for value in node.values]
            values += [self._constant(None)] * (len(node.targets) - len(values))
        for target, place, value in reversed([*zip(node.targets, places, values, strict=False)]):
            if isinstance(target, tree.Name):
                self._store(target, value)
            else:
                assert place is not None
                self._line = target.line
                self._do(self._call("assign", self._name("runtime"), *place, value, self._described(target.table)))

    def _keep(self, value: ast.expr) -> ast.expr:
        """Compute a value now, and return the node that reads it later."""
        if isinstance(value, ast.Constant):
            return value
        self._temporaries += 1
        name = f"t{self._temporaries}"
        self._assign(name, value)
        return self._name(name)

    def _conditional(self, node: tree.If) -> None:
        """Write an `if`. After some branches of a long chain, the rest goes into a statement of its own, because
        Python's compiler takes each `elif` as one level deeper."""
        chains: list[list[tuple[ast.expr, list[ast.stmt]]]] = [[]]
        most = 0
        outer = self._operations
        for condition, block in node.branches:
            self._operations = 0
            if len(chains[-1]) == _CHAIN_MAX:
                chains.append([])
            self._line = condition.line
            test = self._condition(condition)
            outer += self._operations + 1
            self._operations = 0
            chains[-1].append((test, self._inner(lambda block=block: self._block(block))))  # type: ignore[misc]
            most = max(most, self._operations)
        self._operations = 0
        otherwise = self._inner(lambda: self._block(node.otherwise)) if node.otherwise else []
        self._operations = outer + max(most, self._operations)
        self._line = node.line
        self._names += 1
        flag = f"else{self._names}"
        set_flag: list[ast.stmt] = [
            ast.Assign([self._target(flag)], self._constant(value), lineno=self._place, col_offset=0)
            for value in (True, False)
        ]
        if len(chains) > 1:
            self._statements.append(set_flag[1])
        for number, chain in enumerate(chains):
            rest = otherwise if number == len(chains) - 1 else set_flag[:1]
            for test, then in reversed(chain):
                rest = [self._if(test, then, rest)]
            self._statements.append(self._if(self._name(flag), [set_flag[1], *rest]) if number else rest[0])

    # ---- loops

    def _loop(self, node: tree.Statement) -> None:
        """Write a loop. If closures share variables of its body, then the body becomes a function."""
        outer = self._operations
        variables = self._scopes.declared.get(id(node), [])
        iterator: ast.expr = self._name("steps")
        target: ast.expr = self._target("_")
        end: ast.stmt = ast.Raise(self._name("OutOfSteps"), None, lineno=self._place, col_offset=0)
        if isinstance(node, (tree.NumericFor, tree.GenericFor)):
            if isinstance(node, tree.NumericFor):
                bounds = [node.start, node.stop] if node.step is None else [node.start, node.stop, node.step]
                codes = [self._expression(bound) for bound in bounds]
                self._line = node.line
                values = self._call("numbers", self._name("runtime"), *codes)
                target = self._target(variables[0].code_name)
            else:
                names = [each.code_name for each in variables] + ["_"] * (2 - len(variables))
                values = self._call("walk", self._constant(len(names)), self._list(node.values))
                target = ast.Tuple([self._target(each) for each in names], _STORE, lineno=self._place, col_offset=0)
            self._line = node.line
            iterator = self._call("zip", values, iterator)
            target = ast.Tuple([target, self._target("_")], _STORE, lineno=self._place, col_offset=0)
            end = ast.Expr(self._call("check_steps", self._name("runtime")), lineno=self._place, col_offset=0)

        def write_body() -> None:
            if isinstance(node, (tree.NumericFor, tree.GenericFor, tree.While, tree.Repeat)):
                self._block(node.block)
            if isinstance(node, tree.Repeat):
                self._statements.append(self._if(self._condition(node.condition), [self._break()]))

        def write() -> None:
            if isinstance(node, tree.While):
                is_over = ast.UnaryOp(ast.Not(), self._condition(node.condition), lineno=self._place, col_offset=0)
                self._statements.append(self._if(is_over, [self._break()]))
            if moved is None:
                write_body()
            else:
                self._line = node.line
                self._call_block(moved, variables)

        moved = self._move(variables, write_body) if id(node) in self._scopes.shared_loops else None
        if moved is None:
            self._declare(node)
        self._python_function.loops += 1
        body = self._inner(write)
        self._python_function.loops -= 1
        self._line = node.line
        self._statements.append(ast.For(target, iterator, body, [end], lineno=self._place, col_offset=0))
        self._operations = outer + _LOOP_OPERATIONS

    def _break(self) -> ast.stmt:
        """Return the statement that ends the loop. The parser has made sure that there is one."""
        if self._python_function.loops:
            return ast.Break(lineno=self._place, col_offset=0)
        self._python_function.breaks = True
        return self._give_back(ast.Tuple([], _LOAD, lineno=self._place, col_offset=0))

    # ---- lists of values

    def _list(self, values: list[tree.Expression]) -> ast.expr:
        return ast.List(self._arguments(values), _LOAD, lineno=self._place, col_offset=0)

    def _arguments(self, values: list[tree.Expression]) -> list[ast.expr]:
        """Return the values. The last one may stand for several."""
        if not values or not _has_several(values[-1]):
            return [self._expression(value) for value in values]
        line = self._line
        codes = [self._expression(value) for value in values[:-1]]
        last = values[-1]
        if isinstance(last, tree.Call):
            first, result = self._hold(self._function_call(last))
            test = self._compare(self._type(first), ast.Is(), self._name("list"))
            single = ast.Tuple([result], _LOAD, lineno=self._place, col_offset=0)
            code: ast.expr = self._choice(test, result, single)
        else:
            code = self._call("spread", self._name("runtime"), self._name("varargs"))
        self._line = line
        return [*codes, ast.Starred(code, _LOAD, lineno=2 * line, col_offset=0)]

    def _result(self, values: list[tree.Expression]) -> ast.expr:
        """Return what a function gives back: a value or a list."""
        if len(values) == 1:
            if isinstance(values[0], tree.Call):
                is_seen = self._is_loaded or self._lua_function is not self._program
                return self._function_call(values[0], is_seen=is_seen, is_tail=True)
            if not isinstance(values[0], tree.Varargs):
                return self._expression(values[0])
        return self._list(values)

    # ---- expressions

    def _expression(self, node: tree.Expression) -> ast.expr:
        """Return the node for one value."""
        self._expressions += 1
        self._operations += 1
        self._line = node.line
        match node:
            case tree.Constant(value=value):
                return self._constant(value)
            case tree.Name(name=name):
                return self._variable(node, name)
            case tree.Parentheses(inner=inner):
                return self._expression(inner)
            case tree.Varargs():
                varargs = self._name("varargs")
                head = ast.Subscript(varargs, self._constant(0), _LOAD, lineno=self._place, col_offset=0)
                return self._choice(varargs, head, self._constant(None))
            case tree.Call():
                call = self._function_call(node)
                if self._has_one_value(call):
                    return call
                first, result = self._hold(call)
                test = self._compare(self._type(first), ast.IsNot(), self._name("list"))
                return self._choice(test, result, self._call("first", result))
            case tree.Index(table=tree.Name(name=name) as table, key=key) if self._is_list(table):
                return self._element(name, place_of(key))
            case tree.Index(table=table, key=key):
                known = self._library_field(node)
                if known is not None:
                    return known
                table_code = self._expression(table)
                self._line = node.line
                return self._field(table, table_code, key)
            case tree.Unary():
                return self._unary(node)
            case tree.Binary(operator=".."):
                return self._concatenation(node)
            case tree.Binary():
                return self._chain(node)
            case tree.TableConstructor():
                return self._constructor(node)
            case tree.FunctionBody():
                self._names += 1
                name = f"function{self._names}"
                self._statements.append(self.function(node, name, []))
                self._line = node.line
                size = TABLE_BYTES + _EXPRESSION_BYTES * min(self.shapes[name].size, _CLOSURE_SIZE_MAX)
                self._do(self._call("allocate", self._constant(size)))
                return self._name(name)

    def _variable(self, node: tree.Name, name: str) -> ast.expr:
        variable = self._scopes.uses.get(id(node))
        if variable is not None:
            return self._name(variable.code_name)
        if name in self._global_names:
            return self._name(name)
        if name in self._libraries:
            return self._library_value(name)
        if self._is_loaded and name in ONLY_IN_SCRIPTS:
            return self._call("index", self._name("runtime"), self._library_value("_G"), self._constant(name.encode()))
        return self._call("unknown_global", self._constant(name.encode("latin-1")))

    def _is_list(self, table: tree.Name) -> bool:
        """Whether this is KEYS or ARGV, and a list of Python."""
        return self.takes_lists and id(table) not in self._scopes.uses and table.name in self._global_names

    def _element(self, name: str, place: int) -> ast.expr:
        """Return the node for `KEYS[2]` if KEYS is a list: `KEYS[1] if len(KEYS) >= 2 else None`."""
        self._operations += 2  # for the table and for the key
        is_there: ast.expr = self._name(name)
        if place > 1:
            is_there = self._compare(self._call("len", is_there), ast.GtE(), self._constant(place))
        value = ast.Subscript(self._name(name), self._constant(place - 1), _LOAD, lineno=self._place, col_offset=0)
        return self._choice(is_there, value, self._constant(None))

    def _library_value(self, path: str) -> ast.expr:
        """Return a value that never changes, such as `redis.call` or `math.pi`."""
        value = self._libraries[path]
        return self._constant(value) if value.__class__ in (float, bytes, bool) else self._name(_LIBRARY + path)

    def _library_field(self, node: tree.Index) -> ast.expr | None:
        """Return the node for `redis.call`, or None if this is not a field of a library."""
        table, key = node.table, node.key
        if isinstance(table, tree.Name) and isinstance(key, tree.Constant) and isinstance(key.value, bytes):
            path = f"{table.name}.{key.value.decode('latin-1')}"
            if path in self._libraries and id(table) not in self._scopes.uses:
                return self._library_value(path)
        return None

    def _described(self, node: tree.Expression) -> ast.Constant:
        return self._constant(self._description(node))

    def _description(self, node: tree.Expression) -> str:
        """Return how error texts name an operand, such as "local 'x'", or "" if it has no name."""
        match node:
            case tree.Parentheses(inner=inner):
                return self._description(inner)
            case tree.Name(name=name):
                variable = self._scopes.uses.get(id(node))
                if variable is None:
                    return f"global '{name}'"
                return f"local '{name}'" if variable.function is self._lua_function else f"upvalue '{name}'"
            case tree.Index(key=tree.Constant(value=bytes(name_bytes))):
                return f"field '{name_bytes.decode('latin-1')}'"
            case tree.Index():
                return "field '?'"
            case tree.Binary(operator="and" | "or", left=left, right=right):
                if _constant_truth(left) is (node.operator == "and"):  # Lua leaves the constant out.
                    return self._description(right)
                match left:
                    case tree.Binary(operator="and", left=condition) if node.operator == "or":
                        # Lua names the right operand even if the value comes from the left.
                        return "" if _constant_truth(condition) else self._description(right)
        return ""

    def _fields(self, node: tree.Expression, first: ast.expr, table: ast.expr) -> ast.expr:
        """Return the dict of a table. If the value is not a plain table: an empty dict."""
        if self._scopes.kind(node) == "table":
            return self._attribute(first, "hash")
        test = self._compare(self._type(first), ast.Is(), self._name("table"))
        return self._choice(test, self._attribute(table, "hash"), self._name("NO_FIELDS"))

    def _field(self, node: tree.Expression, table: ast.expr, key: tree.Expression) -> ast.expr:
        """Return the node for `table[key]`."""
        line = self._line
        key_code = self._expression(key)
        self._line = line
        is_known = self._scopes.kind(key) in ("number", "string")
        if not is_known and not isinstance(table, (ast.Name, ast.Constant)):
            return self._call("index", self._name("runtime"), table, key_code, self._described(node))
        first_table, table = self._hold(table)
        first_key, key_code = self._hold(key_code)
        if is_known:
            get = self._attribute(self._fields(node, first_table, table), "get")
            first_value, value = self._hold(self._call(get, first_key))
            found: ast.expr = self._compare(first_value, ast.IsNot(), self._constant(None))
        else:
            # In Python, true and false are the keys 1 and 0, and looking for a long string takes long.
            get = self._attribute(self._fields(node, table, table), "get")
            first_value, value = self._hold(self._call(get, key_code))
            is_number = self._compare(self._type(first_key), ast.Is(), self._name("float"))
            is_there = self._compare(first_value, ast.IsNot(), self._constant(None))
            found = ast.BoolOp(ast.And(), [is_number, is_there], lineno=2 * line, col_offset=0)
        slow = self._call("index", self._name("runtime"), table, key_code, self._described(node))
        return self._choice(found, value, slow)

    def _function_call(self, node: tree.Call, *, is_seen: bool = True, is_tail: bool = False) -> ast.expr:
        """Return the node for a call. Its result is a value or a list. is_seen: see `Engine`, `with_list`."""
        self._operations += _CALL_OPERATIONS
        self._line = node.line
        if node.method is None:
            function = self._callable(node.function)
            path = function.id.removeprefix(_LIBRARY) if isinstance(function, ast.Name) else ""
            steps: ast.expr = self._name("steps")
            if not (path in self._with_list or is_tail or self._is_resumable):
                path = self._aliased_path(node.function)
                # The code still reads the variable, because the form for coroutines takes over this closure.
                steps = ast.BoolOp(ast.And(), [function, steps], lineno=self._place, col_offset=0)
            if path in self._with_list:
                words = self._list(node.arguments)
                self._line = node.line
                return self._call(_WITH_LIST + path, words, steps, self._constant(is_seen))
            arguments = self._arguments(node.arguments)
        else:
            first, object_code = self._hold(self._expression(node.function))
            self._line = node.line
            key = tree.Constant(node.line, node.method)
            first_method, method = self._hold(self._field(node.function, first, key))
            name = f"method '{node.method.decode('latin-1')}'"
            function = self._checked(first_method, method, name)
            arguments = [object_code, *self._arguments(node.arguments)]
        self._line = node.line
        is_direct = isinstance(function, ast.Name) and function.id.startswith(_LIBRARY) and function.id != _YIELD
        call: ast.expr
        if is_direct or not self._is_resumable:
            may_chain = is_tail and not is_direct and self._may_chain(node)
            call = self._call(self._tail(function) if may_chain else function, *arguments)
        else:
            request = ast.Tuple(
                [self._constant(is_tail), function, *arguments], _LOAD, lineno=self._place, col_offset=0
            )
            call = ast.Yield(request, lineno=self._place, col_offset=0)
        call.lineno += node.method is not None
        return call

    def _aliased_path(self, node: tree.Expression) -> str:
        """Return "redis.call" for a use of `local rcall = redis.call`, if nothing else is assigned to the variable."""
        variable = self._scopes.uses.get(id(node))
        if variable is None or len(variable.values) != 1 or not isinstance(variable.values[0], tree.Index):
            return ""
        known = self._library_field(variable.values[0])
        return known.id.removeprefix(_LIBRARY) if isinstance(known, ast.Name) else ""

    def _may_chain(self, node: tree.Call) -> bool:
        """Whether this tail call may be a part of a long chain. Most call a local function that ends the chain."""
        if self._lua_function is self._program and not self._is_loaded:
            return False
        variable = self._scopes.uses.get(id(node.function))
        if node.method is not None or variable is None or len(variable.values) > 1:
            return True
        called = id(variable.values[0])
        return called not in self._written or called in self._chaining

    def _tail(self, function: ast.expr) -> ast.expr:
        """Return the node for the function of a tail call: `f if depth < 32 else tail(f, depth)`."""
        self._chaining.add(id(self._lua_function))
        first, function = self._hold(function)
        depth = self._name("depth")
        test: ast.expr = self._compare(depth, ast.Lt(), self._constant(ORDINARY_DEPTH_MAX))
        if first is not function:
            test = ast.BoolOp(ast.And(), [first, test], lineno=self._place, col_offset=0)
        return self._choice(test, function, self._call("tail", function, depth))

    @staticmethod
    def _has_one_value(call: ast.expr) -> bool:
        """Whether this node for a call calls a function that gets a list (`Engine`)."""
        return isinstance(call, ast.Call) and isinstance(call.func, ast.Name) and call.func.id.startswith(_WITH_LIST)

    def _callable(self, node: tree.Expression) -> ast.expr:
        """Return a node that can be called like a Python function."""
        code = self._expression(node)
        self._line = node.line
        is_library = isinstance(code, ast.Name) and callable(self._libraries.get(code.id.removeprefix(_LIBRARY)))
        if is_library or self._scopes.kind(node) == "function":
            return code
        return self._checked(*self._hold(code), self._description(node))

    def _checked(self, first: ast.expr, function: ast.expr, name: str) -> ast.expr:
        test = self._compare(self._type(first), ast.Is(), self._name("function"))
        slow = self._call("callable_value", function, self._constant(name))
        return self._choice(test, function, slow)

    def _unary(self, node: tree.Unary) -> ast.expr:
        operand = node.operand
        if node.operator == "not":
            return ast.UnaryOp(ast.Not(), self._condition(operand), lineno=2 * node.line, col_offset=0)
        code = self._expression(operand)
        self._line = node.line
        kind = self._scopes.kind(operand)
        if node.operator == "-":
            if kind == "number":
                return ast.UnaryOp(ast.USub(), code, lineno=2 * node.line, col_offset=0)
            return self._call("negate", self._name("runtime"), code, self._described(operand))
        first, value = self._hold(code)
        test = self._compare(self._type(first), ast.Is(), self._name("table"))
        zero = self._constant(0.0)  # makes a float of the length
        size = ast.BinOp(self._attribute(value, "length"), ast.Add(), zero, lineno=2 * node.line, col_offset=0)
        return self._choice(test, size, self._call("length", value, self._described(operand)))

    def _concatenation(self, node: tree.Binary) -> ast.expr:
        operands = [node.left]
        right = node.right
        while isinstance(right, tree.Binary) and right.operator == "..":
            operands.append(right.left)
            right = right.right
        operands.append(right)
        self._operations += len(operands)
        names = tuple(self._description(operand) for operand in operands)
        codes = [self._expression(operand) for operand in operands]
        self._line = node.line
        return self._call("concatenate", self._name("runtime"), self._constant(names), *codes)

    def _constructor(self, node: tree.TableConstructor) -> ast.expr:
        self._operations += _CONSTRUCTOR_OPERATIONS
        line = node.line
        runtime = self._name("runtime")
        if node.fields and all(key is None for key, _ in node.fields):
            return self._call("construct", runtime, self._list([value for _, value in node.fields]))
        if all(isinstance(key, tree.Constant) and key.value.__class__ is bytes for key, _ in node.fields):
            keys = [self._expression(key) for key, _ in node.fields if key is not None]
            values = [self._expression(value) for _, value in node.fields]
            return self._call("construct_record", runtime, ast.Dict([*keys], values, lineno=2 * line, col_offset=0))
        parts: list[ast.expr] = []
        last: list[tree.Expression] = []
        for place, (key, value) in enumerate(node.fields, 1):
            if key is None and place == len(node.fields) and _has_several(value):
                last = [value]
            else:
                parts += [self._name("ITEM") if key is None else self._expression(key), self._expression(value)]
        fields = ast.Tuple(parts, _LOAD, lineno=2 * line, col_offset=0)
        return self._call("construct_mixed", runtime, fields, *([self._list(last)] if last else []))

    # ---- operators with two operands

    def _chain(self, node: tree.Binary) -> ast.expr:
        """Write a chain such as `a + b - c`. A long one becomes `(t1 := a + b ..., t2 := t1 + ..., ...)[-1]`, because
        Python's compiler cannot go deep."""
        chain = [node]
        while isinstance(chain[-1].left, tree.Binary) and chain[-1].left.operator != "..":
            chain.append(chain[-1].left)
        first = chain[-1].left
        code = self._expression(first)
        kind, name = self._scopes.kind(first), self._description(first)
        finished: list[ast.expr] = []
        for number, operation in enumerate(reversed(chain), 1):
            self._operations += 1
            operator, right = operation.operator, operation.right
            right_code, right_kind = self._expression(right), self._scopes.kind(right)
            self._line = operation.line
            if operator in ("and", "or"):
                code = self._either(operator, code, kind, right_code)
                kind = ANY
            elif operator in COMPARISONS:
                code = self._comparison(operator, code, kind, right_code, right_kind)
                kind = "boolean"
            else:
                code = self._arithmetic(operator, code, kind, right_code, right_kind, (name, self._description(right)))
                kind = "number" if kind == right_kind == "number" else ANY
            name = ""
            if number % _CHAIN_MAX == 0:
                now, code = self._hold(code)
                finished.append(now)
        if not finished:
            return code
        parts = ast.Tuple([*finished, code], _LOAD, lineno=self._place, col_offset=0)
        return ast.Subscript(parts, self._constant(-1), _LOAD, lineno=self._place, col_offset=0)

    def _either(self, operator: str, left: ast.expr, left_kind: str, right: ast.expr) -> ast.expr:
        """Write `and` and `or`."""
        if left_kind == "boolean":
            return ast.BoolOp(
                ast.And() if operator == "and" else ast.Or(), [left, right], lineno=self._place, col_offset=0
            )
        first, value = self._hold(left)
        truth = self._truth(first)
        return self._choice(truth, right, value) if operator == "and" else self._choice(truth, value, right)

    def _arithmetic(
        self, operator: str, left: ast.expr, left_kind: str, right: ast.expr, kind: str, names: tuple[str, str]
    ) -> ast.expr:
        if left_kind == kind == "number":
            return self._plain_arithmetic(operator, left, right)
        first_left, left = self._hold(left)
        first_right, right = self._hold(right)
        number = self._name("float")
        test: ast.expr
        if left_kind == "number" and first_left is left:
            test = self._compare(self._type(first_right), ast.Is(), number)
        elif kind == "number" and first_right is right:
            test = self._compare(self._type(first_left), ast.Is(), number)
        else:
            test = self._are_numbers(first_left, first_right)
        slow = self._call(
            "arithmetic", self._name("runtime"), self._constant(operator), left, right, self._constant(names)
        )
        return self._choice(test, self._plain_arithmetic(operator, left, right), slow)

    def _are_numbers(self, left: ast.expr, right: ast.expr) -> ast.expr:
        """Return a node for `type(left) is type(right) is float`, which always computes both."""
        if isinstance(left, ast.Name):  # The right operand may be a call that changes this variable.
            left, right = right, left
        return self._compare(self._type(left), ast.Is(), self._type(right), ast.Is(), self._name("float"))

    def _plain_arithmetic(self, operator: str, left: ast.expr, right: ast.expr) -> ast.expr:
        """Return the node for two numbers."""
        if operator in _PLAIN_OPERATORS:
            return ast.BinOp(left, _PLAIN_OPERATORS[operator], right, lineno=self._place, col_offset=0)
        if operator == "/" and isinstance(right, ast.Constant) and right.value:
            return ast.BinOp(left, ast.Div(), right, lineno=self._place, col_offset=0)
        if operator == "^":
            return self._call("power", self._name("runtime"), left, right)
        return self._call("divide" if operator == "/" else "modulo", left, right)

    def _comparison(self, operator: str, left: ast.expr, left_kind: str, right: ast.expr, kind: str) -> ast.expr:
        both_numbers = left_kind == kind == "number"
        if operator in ("==", "~="):
            same = operator == "=="
            is_single = isinstance(right, ast.Constant) and (right.value is None or right.value.__class__ is bool)
            if is_single and left_kind in (ANY, "boolean") and not isinstance(left, ast.Constant):
                return self._compare(left, ast.Is() if same else ast.IsNot(), right)
            if both_numbers or "string" in (left_kind, kind):
                return self._compare(left, ast.Eq() if same else ast.NotEq(), right)
        elif both_numbers:
            return self._compare(left, _COMPARISONS[operator], right)
        first_left, left = self._hold(left)
        first_right, right = self._hold(right)
        operands = (right, left) if operator in (">", ">=") else (left, right)  # Lua turns a > b into b < a.
        slow = self._call(_ORDERS.get(operator, "equals"), self._name("runtime"), *operands)
        fast = self._compare(left, _COMPARISONS.get(operator, ast.Eq()), right)
        code = self._choice(self._are_numbers(first_left, first_right), fast, slow)
        return ast.UnaryOp(ast.Not(), code, lineno=self._place, col_offset=0) if operator == "~=" else code

    # ---- conditions

    def _truth(self, value: ast.expr) -> ast.expr:
        """Return a node for `value is not None and value is not False`, which reads the value once."""
        if isinstance(value, ast.Constant):
            return self._constant(value.value is not None and value.value is not False)
        return self._compare(self._constant(None), ast.IsNot(), value, ast.IsNot(), self._constant(False))

    def _condition(self, node: tree.Expression) -> ast.expr:
        """Return a node that Python takes for true exactly when Lua takes the expression for true."""
        self._line = node.line
        match node:
            case tree.Parentheses(inner=inner):
                return self._condition(inner)
            case tree.Binary(operator="and" | "or"):
                values: list[tree.Expression] = [node.right]
                left = node.left
                while isinstance(left, tree.Binary) and left.operator == node.operator:
                    values.append(left.right)
                    left = left.left
                values.append(left)
                codes = [self._condition(value) for value in reversed(values)]
                operator = ast.And() if node.operator == "and" else ast.Or()
                return ast.BoolOp(operator, codes, lineno=2 * node.line, col_offset=0)
        code = self._expression(node)
        kind = self._scopes.kind(node)
        if kind not in (ANY, "boolean"):  # Everything else is true, and so is a tuple with one element.
            return ast.Tuple([code], _LOAD, lineno=2 * node.line, col_offset=0)
        return code if kind == "boolean" else self._truth(code)


def _constant_truth(node: tree.Expression) -> bool | None:
    """Return whether a constant expression is true in conditions. None: Lua does not take it for a constant."""
    match node:
        case tree.Constant(value=value):
            return value is not None and value is not False
        case tree.Parentheses(inner=inner):
            return _constant_truth(inner)
        case tree.Unary(operator="not", operand=operand):
            truth = _constant_truth(operand)
            return None if truth is None else not truth
        case tree.Unary(operator="-", operand=tree.Constant(value=float())):
            return True
        case tree.Binary(operator="and"):
            truths = []  # from the last operand to the first
            while isinstance(node, tree.Binary) and node.operator == "and":  # A chain may be long.
                truths.append(_constant_truth(node.right))
                node = node.left
            return truths[0] if all(truths[1:]) and _constant_truth(node) else None
    return None


def _has_several(node: tree.Expression) -> bool:
    """Return whether an expression may stand for several values at the end of a list."""
    return isinstance(node, (tree.Call, tree.Varargs))

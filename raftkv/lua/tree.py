"""The syntax tree of a Lua program. `line` is the line in the text, for error messages.

Names are resolved by the compiler, not here. Parentheses matter in Lua: `(f())` has one value, and `f()` may have
several. So they have a node.
"""

import msgspec


class SyntaxNode(msgspec.Struct):
    line: int


# ---- expressions


class Constant(SyntaxNode):
    """nil, true, false, a number or a string: None, True, False, float or bytes."""

    value: bool | float | bytes | None


class Varargs(SyntaxNode):
    """`...`"""


class Name(SyntaxNode):
    name: str


class Index(SyntaxNode):
    """`table[key]`, and `table.name` with a Constant as key."""

    table: Expression
    key: Expression


class Call(SyntaxNode):
    """A call. method: the name in `table:name(...)`, where `function` is the table."""

    function: Expression
    arguments: list[Expression]
    method: bytes | None = None


class Parentheses(SyntaxNode):
    inner: Expression


class Unary(SyntaxNode):
    """An operation with one operand. operator: `-`, `not` or `#`."""

    operator: str
    operand: Expression


class Binary(SyntaxNode):
    """An operation with two operands. operator: + - * / % ^ .. == ~= < <= > >= and or"""

    operator: str
    left: Expression
    right: Expression


class TableConstructor(SyntaxNode):
    """The expression `{...}`.

    fields: (key, value). The key is None for a list item; the last item may have several values.
    """

    fields: list[tuple[Expression | None, Expression]]


class FunctionBody(SyntaxNode):
    """The parameters and statements of a function. parameters: without `...`. end_line: of the word `end`."""

    parameters: list[str]
    has_varargs: bool
    block: list[Statement]
    end_line: int


Expression = Constant | Varargs | Name | Index | Call | Parentheses | Unary | Binary | TableConstructor | FunctionBody


# ---- statements


class Local(SyntaxNode):
    names: list[str]
    values: list[Expression]


class LocalFunction(SyntaxNode):
    """`local function name() ... end`: the function knows its own name."""

    name: str
    body: FunctionBody


class Assign(SyntaxNode):
    targets: list[Name | Index]
    values: list[Expression]


class CallStatement(SyntaxNode):
    call: Call


class Do(SyntaxNode):
    block: list[Statement]


class While(SyntaxNode):
    condition: Expression
    block: list[Statement]


class Repeat(SyntaxNode):
    """The condition sees the locals of the block."""

    block: list[Statement]
    condition: Expression


class If(SyntaxNode):
    """An `if` statement. branches: (condition, block) of `if` and each `elseif`. otherwise: the block of `else`."""

    branches: list[tuple[Expression, list[Statement]]]
    otherwise: list[Statement] = []


class NumericFor(SyntaxNode):
    name: str
    start: Expression
    stop: Expression
    step: Expression | None
    block: list[Statement]


class GenericFor(SyntaxNode):
    names: list[str]
    values: list[Expression]
    block: list[Statement]


class Return(SyntaxNode):
    values: list[Expression]


class Break(SyntaxNode):
    pass


Statement = (
    Local | LocalFunction | Assign | CallStatement | Do | While | Repeat | If | NumericFor | GenericFor | Return | Break
)

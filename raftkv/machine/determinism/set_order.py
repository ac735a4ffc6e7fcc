"""Where code can observe the order of a set, which depends on Python's hash seed."""

import ast
from collections.abc import Iterator
from typing import Final

_FUNCTIONS: Final = frozenset({"all", "any", "bool", "len", "max", "min", "sorted"})
_METHODS: Final = frozenset({"add", "clear", "discard", "isdisjoint", "issubset", "issuperset", "remove", "update"})


def unordered_operands(node: ast.AST) -> Iterator[ast.expr]:
    """Yield the operands of `node` whose order cannot affect its result."""
    match node:
        case ast.Compare():
            yield from (node.left, *node.comparators)
        case ast.If(test=operand) | ast.IfExp(test=operand) | ast.UnaryOp(op=ast.Not(), operand=operand):
            yield operand
        case ast.Call(func=ast.Name(id=name), args=[operand], keywords=keywords) if name in _FUNCTIONS:
            if all(each.arg != "key" for each in keywords):  # equal keys would keep their order
                yield operand
        case ast.Attribute(value=operand, attr=name) if name in _METHODS:
            yield operand

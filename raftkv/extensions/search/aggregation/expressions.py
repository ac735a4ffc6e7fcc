"""Compiles the expressions of APPLY and FILTER into closures, by precedence climbing.

A missing property is null. Arithmetic and functions pass null on, and a filter takes it as false.
"""

import re
from collections.abc import Callable
from itertools import islice
from typing import Final, NamedTuple

import raftkv
from raftkv.extensions.search.aggregation.functions import FUNCTIONS, OPERATORS
from raftkv.extensions.search.aggregation.values import Row, Scalar, Value, as_number, scalar
from raftkv.extensions.search.commands.arguments import error, shown, unsupported

BYTES_MAX: Final = 128 * 1024
TOKENS_MAX: Final = 10_000
DEPTH_MAX: Final = 128
_SCANNED_BYTES_MAX: Final = 16 << 20
"""The limit of a string's length times the number of tokens, because one row is evaluated without a pause."""

type Evaluate = Callable[[Row], Value]

_TOKEN: Final = re.compile(
    rb"""(?P<number>(?:\d+\.?\d*|\.\d+)(?:[eE][-+]?\d+)?|inf\b)
    |(?P<property>@(?:[\w\x80-\xff]|\\.)+)
    |(?P<name>[A-Za-z_]\w*)
    |(?P<string>"(?:[^"\\]|\\.)*"|'(?:[^'\\]|\\.)*')
    |(?P<unterminated>["'].*)
    |(?P<symbol>&&|\|\||[=!<>]=|\S)
    |(?P<end>\Z)""",
    re.VERBOSE | re.DOTALL,
)
_ESCAPE: Final = re.compile(rb"\\(\W)")
_LEVELS: Final = (b"||", b"&&", b"== != < <= > >=", b"+ -", b"* / %", b"^")
_PRECEDENCE: Final = {symbol: level for level, symbols in enumerate(_LEVELS) for symbol in symbols.split()}
_POWER: Final = _PRECEDENCE[b"^"]


class Expression(NamedTuple):
    evaluate: Evaluate
    properties: list[bytes]
    tokens: int


def compile_expression(text: bytes) -> Expression:
    if len(text) > BYTES_MAX:
        raise error(f"An expression can have at most {BYTES_MAX} bytes")
    tokens = list(islice(_TOKEN.finditer(text), TOKENS_MAX + 1))
    if tokens[-1].lastgroup != "end":
        raise error(f"An expression can have at most {TOKENS_MAX} tokens")
    parser = _Parser(tokens)
    evaluate = parser.expression(0, 0)
    parser.expect(b"")
    return Expression(evaluate, parser.properties, len(tokens))


class _Parser:
    def __init__(self, tokens: list[re.Match[bytes]]) -> None:
        self._remaining = tokens[::-1]
        self._string_bytes_max = _SCANNED_BYTES_MAX // len(tokens)
        self.properties: list[bytes] = []

    def expression(self, precedence_min: int, depth: int) -> Evaluate:
        if depth > DEPTH_MAX:
            raise error(f"An expression can be nested at most {DEPTH_MAX} levels deep")
        first = self._operand(depth + 1)
        rest = []
        while (precedence := _PRECEDENCE.get(self._remaining[-1][0], -1)) >= precedence_min:
            symbol = self._remaining.pop()[0]
            # Only ^ associates to the right.
            rest.append((symbol, self.expression(min(precedence + 1, _POWER), depth + 1)))
        return _chain(first, rest) if rest else first

    def expect(self, symbol: bytes) -> None:
        if not self._accept(symbol):
            raise _syntax_error(self._remaining[-1])

    def _accept(self, symbol: bytes) -> bool:
        is_next = self._remaining[-1][0] == symbol
        if is_next:
            self._remaining.pop()
        return is_next

    def _operand(self, depth: int) -> Evaluate:
        token = self._remaining.pop()
        match token.lastgroup, token[0]:
            case "number", text:
                return _constant(as_number(text))
            case "string", text:
                return _constant(_unescaped(text[1:-1]))
            case "property", text:
                return self._property(_unescaped(text[1:]))
            case "name", b"NULL":
                return _constant(None)
            case "name", text if self._accept(b"("):
                return _call(text.lower(), self._call_arguments(depth))
            case "symbol", b"(":
                inner = self.expression(0, depth)
                self.expect(b")")
                return inner
            case "symbol", b"!":
                negated = self.expression(_POWER, depth)
                return lambda row: float(not negated(row))
            case "symbol", (b"-" | b"+") as sign:
                return _chain(_constant(0.0), [(sign, self.expression(_POWER, depth))])
        raise _syntax_error(token)

    def _call_arguments(self, depth: int) -> list[Evaluate]:
        arguments: list[Evaluate] = []
        while not self._accept(b")"):
            if arguments:
                self.expect(b",")
            arguments.append(self.expression(0, depth))
        return arguments

    def _property(self, name: bytes) -> Evaluate:
        self.properties.append(name)
        bytes_max = self._string_bytes_max

        def read(row: Row) -> Value:
            value = row.get(name)
            if isinstance(value, bytes) and len(value) > bytes_max:
                raise error(f"In an expression of this length, `{shown(name)}` can have at most {bytes_max} bytes")
            return value

        return read


def _syntax_error(token: re.Match[bytes]) -> raftkv.Refused:
    return error(f"Syntax error at offset {token.start()} of the expression, near `{shown(token[0])}`")


def _unescaped(text: bytes) -> bytes:
    return b"".join(_ESCAPE.split(text))


def _constant(value: Scalar) -> Evaluate:
    return lambda _row: value


def _chain(first: Evaluate, rest: list[tuple[bytes, Evaluate]]) -> Evaluate:
    """Apply operators from left to right in a loop, so that a long sum does not overflow the stack."""

    def evaluate(row: Row) -> Value:
        value = first(row)
        for symbol, operand in rest:
            if symbol == b"&&":
                value = float(bool(value and operand(row)))
            elif symbol == b"||":
                value = float(bool(value or operand(row)))
            else:
                value = _operate(symbol, scalar(value), scalar(operand(row)))
        return value

    return evaluate


def _operate(symbol: bytes, left: Scalar, right: Scalar) -> Scalar:
    if left is not None and right is not None:
        return OPERATORS[symbol](left, right)
    if symbol == b"==":
        return float(left is right)
    return float(left is not right) if symbol == b"!=" else None


def _call(name: bytes, arguments: list[Evaluate]) -> Evaluate:
    if name == b"exists":
        _check_arity(name, len(arguments), (1,))
        return lambda row: float(arguments[0](row) is not None)
    if name not in FUNCTIONS:
        raise unsupported(f"The function {shown(name)}()")
    compute, arities = FUNCTIONS[name]
    _check_arity(name, len(arguments), arities)

    def evaluate(row: Row) -> Value:
        operands = [scalar(argument(row)) for argument in arguments]
        return None if None in operands else compute(*operands)

    return evaluate


def _check_arity(name: bytes, count: int, arities: tuple[int, ...]) -> None:
    if count not in arities:
        raise error(f"Wrong number of arguments for {shown(name)}(): expected {' or '.join(map(str, arities))}")

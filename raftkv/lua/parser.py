"""The parser: from the text of a Lua program to its syntax tree (Lua 5.1 manual, 2.1 to 2.8).

Error texts are those of redis-server. Three limits keep every program small enough for the compiler on all members:

- `TOKENS_MAX` words and signs in a program. Redis has no such limit.
- `LEVELS_MAX` blocks and expressions inside each other, as in Redis. Here, long chains count, too: `a.b.c`, `1 + 2`.
- `LOCALS_MAX` local variables that are visible at the same place in a function, as in Redis.

**Lines.** Lua reports an error at the line where it emitted the instruction. This is not always the line where the
expression begins, so some nodes get their line late (`_settle`): in a call, the last argument has the line of `)`.
"""

import re
from collections.abc import Callable
from typing import Final, NoReturn

from raftkv.lua import tree
from raftkv.lua.numbers import to_number
from raftkv.lua.tree import Expression, Statement
from raftkv.lua.values import LuaError

TOKENS_MAX: Final = 100_000
LEVELS_MAX: Final = 200
LOCALS_MAX: Final = 200


def parse(text: bytes, name: bytes) -> tree.FunctionBody:
    """Return the program as the body of a function with `...`. Raises LuaError for a syntax error.

    name: the program's name in error texts, such as `user_script`.
    """
    return _Parser(read_tokens(text, name), name).program()


# ---- words and signs

NAME: Final = "<name>"
STRING: Final = "<string>"
NUMBER: Final = "<number>"
END_OF_TEXT: Final = "<eof>"
UNREADABLE: Final = "unreadable"

_KEYWORDS: Final = {
    word.encode(): word
    for word in [
        "and",
        "break",
        "do",
        "else",
        "elseif",
        "end",
        "false",
        "for",
        "function",
        "if",
        "in",
        "local",
        "nil",
        "not",
        "or",
        "repeat",
        "return",
        "then",
        "true",
        "until",
        "while",
    ]
}

_TOKEN: Final = re.compile(
    rb"""
    (?P<word> [A-Za-z_][0-9A-Za-z_]*+ )
    | (?P<space> \s*+ -- (?! \[ =*+ \[ ) [^\r\n]*+ \s*+ | \s++ )
    | (?P<comment> -- \[ (?P<comment_level> =*+ ) \[ )
    | (?P<number> \.?[0-9][0-9.]*+ (?:[Ee][+-]?)? [0-9A-Za-z_]*+ )
    | (?P<text> "[^"\\\r\n]*+" | '[^'\\\r\n]*+' )
    | (?P<quote> ["'] )
    | (?P<long> \[ (?P<level> =*+ ) \[ )
    | (?P<bad_long> \[ =++ )
    | (?P<sign> == | ~= | <= | >= | \.\.\.? | . )
    """,
    re.VERBOSE | re.DOTALL,
)
_CONTROL_SIGNS: Final = {b"%c" % code: b"char(%d)" % code if code else b"" for code in (*range(32), 127)}
_LINE_END: Final = re.compile(rb"\r\n|\n\r|\r|\n")
_QUOTED: Final = {  # A part of the text before the closing quote. Each repetition takes memory until the part ends.
    quote: re.compile(rb"(?:[^\\\r\n%b]++|\\(?:\r\n|\n\r|.)){1,100}" % quote, re.DOTALL) for quote in (b'"', b"'")
}
_ESCAPE: Final = re.compile(rb"\\(?:[0-9]{1,3}|\r\n|\n\r|.)", re.DOTALL)
_ESCAPES: Final = {
    **{b"\\%c" % code: b"%c" % code for code in range(256)},
    **{b"\\%0*d" % (width, code): b"%c" % code for width in (1, 2, 3) for code in range(256)},
    **dict.fromkeys((b"\\\r", b"\\\r\n", b"\\\n\r"), b"\n"),
    **dict(
        zip((b"\\a", b"\\b", b"\\f", b"\\n", b"\\r", b"\\t", b"\\v"), map(bytes, zip(b"\a\b\f\n\r\t\v")), strict=True)
    ),
}

Token = tuple[str, bytes | float | LuaError | None, bytes, int]
"""The kind of the token, its value, its text for `near '...'`, and the line where it ends."""


def read_tokens(text: bytes, name: bytes) -> list[Token]:
    """Split a program into words and signs. The last one is the end of the text, or an error at that place."""
    tokens: list[Token] = []
    line = 1

    def count_lines(start: int, end: int) -> int:
        if text.find(b"\r", start, end) < 0:
            return text.count(b"\n", start, end)
        return len(_LINE_END.findall(text, start, end))

    def fail(message: bytes, near: bytes) -> list[Token]:
        tokens.append((UNREADABLE, _error(name, line, message, near), b"", line))
        return tokens

    add = tokens.append
    match_at = _TOKEN.match
    place, size = 0, len(text)
    while place < size:
        match = match_at(text, place)
        assert match is not None
        kind = match.lastgroup
        start, place = place, match.end()
        if kind == "space":
            line += count_lines(start, place)
            continue
        if kind == "word":
            word = match[0]
            add((_KEYWORDS.get(word, NAME), word, word, line))
        elif kind == "sign":
            sign = match[0]
            add((sign.decode("latin-1"), None, _CONTROL_SIGNS.get(sign, sign), line))
        elif kind == "text":
            add((STRING, text[start + 1 : place - 1], match[0], line))
        elif kind == "number":
            digits = match[0]
            number = to_number(digits)
            if number is None:
                return fail(b"malformed number", digits)
            add((NUMBER, number, digits, line))
        elif kind == "quote":
            quote = match[0]
            while match := _QUOTED[quote].match(text, place):
                place = match.end()
            value, too_large = _without_escapes(text[start + 1 : place])
            line += count_lines(start, place if too_large is None else start + 1 + too_large)
            if too_large is not None:
                return fail(b"escape sequence too large", quote + value)
            if text[place : place + 1] != quote:
                return fail(
                    b"unfinished string", quote + value if text[place : place + 1] in (b"\r", b"\n") else b"<eof>"
                )
            place += 1
            add((STRING, value, quote + value + quote, line))
        elif kind == "bad_long":
            return fail(b"invalid long string delimiter", match[0])
        else:  # a long string or a long comment
            level = match["level"] if kind == "long" else match["comment_level"]
            end = text.find(b"]" + level + b"]", place)
            line += count_lines(place, end if end >= 0 else size)
            if end < 0:
                return fail(b"unfinished long string" if kind == "long" else b"unfinished long comment", b"<eof>")
            if kind == "long":
                value = _LINE_END.sub(b"\n", text[place:end]).removeprefix(b"\n")
                add((STRING, value, b"[%b[%b]%b]" % (level, value, level), line))
            place = end + len(level) + 2
        if len(tokens) > TOKENS_MAX:
            return fail(b"chunk has more than %d words and signs" % TOKENS_MAX, b"")
    add((END_OF_TEXT, None, b"<eof>", line))
    return tokens


def _without_escapes(text: bytes) -> tuple[bytes, int | None]:
    """Return the value of a text in quotes. If it has an escape above `\\255`: the value before it, and its place."""
    if b"\\" not in text:
        return text, None
    try:
        return _ESCAPE.sub(lambda match: _ESCAPES[match[0]], text), None
    except KeyError:
        place = next(match.start() for match in _ESCAPE.finditer(text) if match[0] not in _ESCAPES)
        return _without_escapes(text[:place])[0], place


def _error(name: bytes, line: int, message: bytes, near: bytes) -> LuaError:
    text = b"%b:%d: %b" % (name, line, message)
    if near:
        text += b" near '%b'" % near.partition(b"\0")[0]
    return LuaError(text, 0)


# ---- the grammar

# How strongly an operator binds to its left and its right.
_BINARY: Final = {
    "or": (1, 1),
    "and": (2, 2),
    **dict.fromkeys(("<", ">", "<=", ">=", "~=", "=="), (3, 3)),
    "..": (5, 4),
    "+": (6, 6),
    "-": (6, 6),
    "*": (7, 7),
    "/": (7, 7),
    "%": (7, 7),
    "^": (10, 9),
}
_UNARY: Final = frozenset(("-", "not", "#"))
_UNARY_PRIORITY: Final = 8
_CONSTANTS: Final = {"nil": None, "true": True, "false": False}
_SUFFIXES: Final = frozenset((".", "[", ":", "(", "{", STRING))
_BLOCK_ENDS: Final = frozenset(("else", "elseif", "end", "until", END_OF_TEXT))


class _Parser:
    """Reads a program from its words and signs, one function for each part of the grammar.

    kind, value, line: of the word or sign that comes next.
    last_line: the line of the word or sign before it.
    level: how many blocks and expressions are open.
    height: how many levels the parts have that were read since the open expression or statement began.
    locals: how many local variables of the function are visible.
    loops: how many loops of the function are open.
    """

    def __init__(self, tokens: list[Token], program_name: bytes) -> None:
        self.program_name = program_name
        self.tokens = tokens
        self.place = -1
        self.kind = ""
        self.value: bytes | float | LuaError | None = None
        self.line = self.last_line = 1
        self.level = self.height = 0
        self.locals = self.loops = 0
        self.has_varargs = True
        self.function_line = 0
        self.statements: dict[str, Callable[[int], Statement]] = {
            "if": self._if,
            "while": self._while,
            "do": self._do,
            "for": self._for,
            "repeat": self._repeat,
            "function": self._function_statement,
            "local": self._local,
            "return": self._return,
            "break": self._break,
        }

    def program(self) -> tree.FunctionBody:
        self._next()
        block = self._block()
        if self.kind != END_OF_TEXT:
            self._expected(END_OF_TEXT)
        return tree.FunctionBody(0, [], True, block, self.line)

    # ---- words and signs

    def _next(self) -> None:
        self.last_line = self.line
        self.place += 1
        self.kind, self.value, _, self.line = self.tokens[self.place]
        if self.kind is UNREADABLE:
            assert isinstance(self.value, LuaError)
            raise self.value

    def _fail(self, message: str) -> NoReturn:
        raise _error(self.program_name, self.line, message.encode("latin-1"), self.tokens[self.place][2])

    def _fail_limit(self, message: str) -> NoReturn:
        raise _error(self.program_name, self.line, message.encode(), b"")

    def _expected(self, kind: str) -> NoReturn:
        self._fail(f"'{kind}' expected")

    def _skip(self, kind: str) -> None:
        """Go past a word or sign that must be here."""
        if self.kind != kind:
            self._expected(kind)
        self._next()

    def _skip_if(self, kind: str) -> bool:
        if self.kind != kind:
            return False
        self._next()
        return True

    def _close(self, kind: str, opening: str, line: int) -> None:
        """Go past the word or sign that closes a part of the program. `line`: where this part began."""
        if self.kind != kind:
            if line == self.line:
                self._expected(kind)
            self._fail(f"'{kind}' expected (to close '{opening}' at line {line})")
        self._next()

    def _name(self) -> bytes:
        name = self.value
        if self.kind is not NAME:
            self._expected(NAME)
        assert isinstance(name, bytes)
        self._next()
        return name

    # ---- limits

    def _add_local(self, number: int) -> None:
        """Check the limit for the `number`-th new local variable of a statement."""
        if self.locals + number > LOCALS_MAX:
            self._fail_limit(f"{self._where()} has more than {LOCALS_MAX} local variables")

    def _where(self) -> str:
        return f"function at line {self.function_line}" if self.function_line else "main function"

    def _check_levels(self) -> None:
        if self.level + self.height > LEVELS_MAX:
            self._fail_limit("chunk has too many syntax levels")

    # ---- statements

    def _block(self) -> list[Statement]:
        """Read statements. Local variables end with the block, except in `repeat`."""
        height = self.height
        highest = self.height = 0
        self.level += 1
        self._check_levels()
        block: list[Statement] = []
        statements = self.statements
        while self.kind not in _BLOCK_ENDS:
            kind = self.kind
            read = statements.get(kind)
            block.append(self._expression_statement() if read is None else read(self.line))
            if self.kind == ";":
                self._next()
            if self.height > highest:
                highest = self.height
            if kind in ("return", "break"):
                break
            self.height = 0
        self.level -= 1
        self.height = max(height, highest + 1)
        return block

    def _scope(self, new_locals: int = 0) -> list[Statement]:
        """Read a block with its own local variables. The first ones are already there."""
        outer = self.locals
        self.locals += new_locals
        block = self._block()
        self.locals = outer
        return block

    def _loop(self, new_locals: int = 0) -> list[Statement]:
        self.loops += 1
        block = self._scope(new_locals)
        self.loops -= 1
        return block

    def _if(self, line: int) -> Statement:
        branches: list[tuple[Expression, list[Statement]]] = []
        while not branches or self.kind == "elseif":
            self._next()
            condition = self._expression()
            self._skip("then")
            branches.append((condition, self._scope()))
        otherwise = self._scope() if self._skip_if("else") else []
        self._close("end", "if", line)
        return tree.If(line, branches, otherwise)

    def _while(self, line: int) -> Statement:
        self._next()
        condition = self._expression()
        self._skip("do")
        block = self._loop()
        self._close("end", "while", line)
        return tree.While(line, condition, block)

    def _do(self, line: int) -> Statement:
        self._next()
        block = self._scope()
        self._close("end", "do", line)
        return tree.Do(line, block)

    def _for(self, line: int) -> Statement:
        self._next()
        name = self._name()
        if self.kind == "=":
            return self._numeric_for(name, line)
        if self.kind != "," and self.kind != "in":
            self._fail("'=' or 'in' expected")
        self._add_local(4)
        names = [name.decode()]
        while self._skip_if(","):
            names.append(self._name().decode())
            self._add_local(3 + len(names))
        self._skip("in")
        line_of_call = self.line
        values = self._expressions()
        self._skip("do")
        block = self._loop(3 + len(names))
        self._close("end", "for", line)
        return tree.GenericFor(line_of_call, names, values, block)

    def _numeric_for(self, name: bytes, line: int) -> Statement:
        self._add_local(4)
        self._next()
        start = self._expression()
        self._skip(",")
        stop = self._expression()
        step = self._expression() if self._skip_if(",") else None
        self._skip("do")
        line_of_check = self.last_line
        block = self._loop(4)
        self._close("end", "for", line)
        return tree.NumericFor(line_of_check, name.decode(), start, stop, step, block)

    def _repeat(self, line: int) -> Statement:
        self._next()
        outer = self.locals
        self.loops += 1
        block = self._block()
        self._close("until", "repeat", line)
        condition = self._expression()
        self.loops -= 1
        self.locals = outer
        return tree.Repeat(line, block, condition)

    def _function_statement(self, line: int) -> Statement:
        self._next()
        target: tree.Name | tree.Index = tree.Name(self.line, self._name().decode())
        is_method = False
        while self.kind in (".", ":") and not is_method:
            is_method = self.kind == ":"
            self._next()
            self.height += 1
            self._check_levels()
            target = tree.Index(self.line, target, tree.Constant(self.line, self._name()))
        target.line = line
        return tree.Assign(line, [target], [self._function(line, is_method)])

    def _local(self, line: int) -> Statement:
        self._next()
        if self._skip_if("function"):
            name = self._name().decode()
            self._add_local(1)
            self.locals += 1
            return tree.LocalFunction(line, name, self._function(self.line))
        names: list[str] = []
        while not names or self._skip_if(","):
            names.append(self._name().decode())
            self._add_local(len(names))
        values = self._expressions() if self._skip_if("=") else []
        self.locals += len(names)
        return tree.Local(self.last_line, names, values)

    def _return(self, line: int) -> Statement:
        self._next()
        return tree.Return(line, [] if self.kind in _BLOCK_ENDS or self.kind == ";" else self._expressions())

    def _break(self, line: int) -> Statement:
        self._next()
        if not self.loops:
            self._fail("no loop to break")
        return tree.Break(line)

    def _expression_statement(self) -> Statement:
        """Read a call or an assignment."""
        target = self._primary()
        if isinstance(target, tree.Call):
            return tree.CallStatement(target.line, target)
        targets: list[tree.Name | tree.Index] = []
        while True:
            if not isinstance(target, (tree.Name, tree.Index)):
                self._fail("syntax error")
            targets.append(target)
            if not self._skip_if(","):
                break
            target = self._primary()
            if len(targets) > LEVELS_MAX - self.level:
                self._fail_limit(f"{self._where()} has more than {LEVELS_MAX - self.level} variables in assignment")
        self._skip("=")
        values = self._expressions()
        for target in targets:
            target.line = self.last_line
        return tree.Assign(self.last_line, targets, values)

    # ---- expressions

    def _settle(self, expression: Expression) -> None:
        """Move a variable to the line of the last word or sign. Lua reads the variable only now."""
        if expression.line != self.last_line and isinstance(expression, (tree.Name, tree.Index)):
            expression.line = self.last_line

    def _expressions(self) -> list[Expression]:
        expressions = [self._expression()]
        while self.kind == ",":
            self._next()
            self._settle(expressions[-1])
            expressions.append(self._expression())
        return expressions

    def _expression(self, priority: int = 0) -> Expression:
        """Read an expression, up to an operator that binds no stronger than `priority`."""
        height, self.height = self.height, 0
        self.level += 1
        self._check_levels()
        kind = self.kind
        expression: Expression
        if kind is NAME or kind == "(":
            expression = self._primary()
        elif kind is NUMBER or kind is STRING:
            assert not isinstance(self.value, LuaError)
            expression = tree.Constant(self.line, self.value)
            self._next()
        elif kind in _UNARY:
            self._next()
            operand = self._expression(_UNARY_PRIORITY)
            expression = tree.Unary(self.last_line, kind, operand)
        elif kind in _CONSTANTS:
            expression = tree.Constant(self.line, _CONSTANTS[kind])
            self._next()
        elif kind == "{":
            expression = self._table()
        elif kind == "function":
            self._next()
            expression = self._function(self.line)
        elif kind == "...":
            if not self.has_varargs:
                self._fail("cannot use '...' outside a vararg function")
            expression = tree.Varargs(self.line)
            self._next()
        else:
            self._fail("unexpected symbol")

        while (binding := _BINARY.get(self.kind)) is not None and binding[0] > priority:
            operator = self.kind
            self._next()
            self._settle(expression)
            self.height += 1
            right = self._expression(binding[1])
            expression = tree.Binary(self.last_line, operator, expression, right)
        self._check_levels()
        self.height += 1
        self.level -= 1
        if height > self.height:
            self.height = height
        return expression

    def _primary(self) -> Expression:
        """Read a variable or an expression in parentheses, with all its fields and calls."""
        line = self.line
        expression: Expression
        if self.kind is NAME:
            expression = tree.Name(line, self._name().decode())
        elif self.kind == "(":
            self._next()
            inner = self._expression()
            self._close(")", "(", line)
            self._settle(inner)
            expression = tree.Parentheses(self.last_line, inner)
        else:
            self._fail("unexpected symbol")

        while (kind := self.kind) in _SUFFIXES:
            self.height += 1
            self._check_levels()
            if kind == ".":
                self._next()
                line = self.line
                expression = tree.Index(line, expression, tree.Constant(line, self._name()))
            elif kind == "[":
                self._next()
                key = self._expression()
                self._skip("]")
                expression = tree.Index(self.last_line, expression, key)
            else:
                method = None
                if kind == ":":
                    self._next()
                    method = self._name()
                line = self.line
                if self.kind == "(":
                    if line != self.last_line:
                        self._fail("ambiguous syntax (function call x new statement)")
                    self._next()
                    arguments: list[Expression] = []
                    while self.kind != ")" or arguments:
                        arguments.append(self._expression())
                        if self.kind != ",":
                            break
                        self._next()
                        self._settle(arguments[-1])
                    self._close(")", "(", line)
                    if arguments:
                        self._settle(arguments[-1])
                elif self.kind == "{":
                    arguments = [self._table()]
                elif self.kind is STRING:
                    assert isinstance(self.value, bytes)
                    arguments = [tree.Constant(line, self.value)]
                    self._next()
                else:
                    self._fail("function arguments expected")
                expression = tree.Call(line, expression, arguments, method)
        return expression

    def _table(self) -> Expression:
        line = self.line
        self._next()
        fields: list[tuple[Expression | None, Expression]] = []
        while self.kind != "}":
            key: Expression | None = None
            if self.kind == "[":
                self._next()
                key = self._expression()
                self._skip("]")
                self._skip("=")
            elif self.kind is NAME and self.tokens[self.place + 1][0] == "=":
                key = tree.Constant(self.line, self._name())
                self._next()
            value = self._expression()
            fields.append((key, value))
            if self.kind != "," and self.kind != ";":
                break
            self._next()
            if key is None:
                self._settle(value)
        self._close("}", "{", line)
        if fields and fields[-1][0] is None:
            self._settle(fields[-1][1])
        return tree.TableConstructor(line, fields)

    def _function(self, line: int, is_method: bool = False) -> tree.FunctionBody:
        """Read a function from its parameters to its `end`."""
        outer = self.locals, self.loops, self.has_varargs, self.function_line
        self.locals, self.loops, self.has_varargs, self.function_line = 0, 0, False, line
        parameters = ["self"] if is_method else []
        self._skip("(")
        while self.kind != ")" or len(parameters) > is_method:
            if self._skip_if("..."):
                self.has_varargs = True
                self._add_local(len(parameters) + 1)  # In Lua 5.1, `...` has an old name, too: `arg`.
                break
            if self.kind is not NAME:
                self._fail("<name> or '...' expected")
            parameters.append(self._name().decode())
            self._add_local(len(parameters))
            if not self._skip_if(","):
                break
        self._skip(")")
        self.locals = len(parameters) + self.has_varargs
        has_varargs = self.has_varargs
        block = self._block()
        end_line = self.line
        self._close("end", "function", line)
        self.locals, self.loops, self.has_varargs, self.function_line = outer
        return tree.FunctionBody(line, parameters, has_varargs, block, end_line)

"""The syntax of a query, for all dialects, and the limits on its size.

A query is decoded as Latin-1, so that any bytes are accepted and offsets count bytes. The lexer is contextual: tags and
the arguments in brackets have their own terminals. Repeated groups are bounded, because a regular expression needs
memory for each repetition and cannot pause.
"""

from __future__ import annotations

import re
from typing import Final

from lark import Lark, Token, Tree, UnexpectedInput

from raftkv import Refused, Steps
from raftkv.extensions.search.language.pace import SlicePace
from raftkv.extensions.search.language.words import TERM_BYTES_MAX, WORD_CHARACTER, decoded
from raftkv.extensions.search.model import FIELDS_MAX

QUERY_BYTES_MAX: Final = 1024 * 1024
TOKENS_MAX: Final = 10_000
LEVELS_MAX: Final = 128

NAME: Final = rf"(?:{WORD_CHARACTER}++|\\.){{1,128}}"

_REPEATED: Final = f"{{0,{TERM_BYTES_MAX}}}"
_TERM: Final = rf"\$?(?:{WORD_CHARACTER}|\\.)(?:{WORD_CHARACTER}++|\\.){_REPEATED}"
_PUNCTUATION: Final = r"!#&+,.\/;<=>?^`"

_GRAMMAR: Final = rf"""
?query: union | union _KNN arguments "]" [attributes] -> nearest
?union: intersection ("|" intersection)*
?intersection: unary+
?unary: atom
    | atom attributes -> attributed
    | "-" unary -> negation
    | "~" unary -> optional
    | FIELDS unary -> scoped
?atom: "(" query ")"
    | "*" -> everything
    | WORD -> word
    | FUZZY -> fuzzy
    | QUOTED -> phrase
    | WILDCARD -> wildcard
    | MISSING -> missing
    | COMPARISON NUMBER -> comparison
    | "{{" _tag ("|" _tag)* "}}" -> tags
    | "[" arguments "]" -> brackets
_tag: TAG | QUOTED | WILDCARD
arguments: ARGUMENT+
attributes: _ATTRIBUTES ATTRIBUTE* "}}"

WILDCARD.3: /w'[^']*+'/
MISSING.3: /(?i:ismissing)\s*+\(\s*+@{NAME}\s*+\)/
QUOTED.3: /"(?:[^"\\]++|\\.){_REPEATED}"|(?<!{WORD_CHARACTER})'(?:[^\\']++|\\.){_REPEATED}'/
_KNN.2: /=>\s*+\[\s*+(?i:KNN)\s/
_ATTRIBUTES.2: /=>\s*+\{{/
FIELDS.2: /@{NAME}(?:\|@?{NAME}){{0,{FIELDS_MAX}}}\s*+:/
COMPARISON.2: /@{NAME}\s*+(?:[=!<>]=|[<>])/
WORD.2: /\*?{_TERM}\*?/
FUZZY.2: /%{{1,3}}{_TERM}%{{1,3}}/
TAG.2: /(?:[^\s\\|{{}}]|\\.)(?:[^\\|{{}}]++|\\.){_REPEATED}/
NUMBER.2: /[-+$.\w]++/
ARGUMENT.2: /(?:\(\s*+)?[^\s\[\](][^\s\[\](,]*+(?:\s*+,)?/
ATTRIBUTE.2: /\$\w++\s*+:\s*+[^\s;}}]++/

%ignore /\s++/
%ignore /['{_PUNCTUATION}][\s{_PUNCTUATION}]*+/
"""

_PARSER: Final = Lark(_GRAMMAR, start="query", parser="lalr", g_regex_flags=re.ASCII | re.DOTALL)
_TOKEN_COST_US: Final = 15


def shown(text: bytes) -> str:
    """Return a user's text for an error message."""
    return "".join(character if character.isprintable() else "?" for character in decoded(text[:64]))


def check_limit(amount: int, limit: int, what: str) -> None:
    if amount > limit:
        raise Refused(f"The query exceeds the limit of {limit} {what}")


def syntax_of(query: bytes, pace: SlicePace) -> Steps[Tree[Token]]:
    check_limit(len(query), QUERY_BYTES_MAX, "bytes")
    parser = _PARSER.parse_interactive(query.decode("latin-1"))
    token = None
    try:
        for count, token in enumerate(parser.iter_parse(), 1):
            check_limit(count, TOKENS_MAX, "tokens")
            if pace.spend(_TOKEN_COST_US + len(token) / 20):
                yield
        syntax: Tree[Token] = parser.feed_eof(token)  # type: ignore[no-untyped-call]
    except UnexpectedInput as error:
        offset = error.pos_in_stream or 0
        raise Refused(f"Syntax error at offset {offset} near {shown(query[offset:])}") from None
    return syntax

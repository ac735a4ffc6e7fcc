"""The documentation of the built-in commands. It is data in `docs/*.txt`, and in the `commands.txt` of each data type.

A block has the syntax of a command, and indented below it the summary, the version of Redis with the complexity, and
whatever else there is to say. Commands with the same text may share a block::

    HMSET key (field value)...
      Sets fields of a hash
      since 2.0.0: O(N), N being the number of fields
      changed 4.0.0: What has changed in this version
      deprecated 4.0.0: What replaces the command
      tips: request_policy:all_shards nondeterministic_output
      flags: syscmd
      help: What HELP says of a subcommand instead of the summary. Begin with its name to replace the syntax, too.

A line that is indented by six spaces continues the line above. The syntax says all that COMMAND DOCS tells:

=========================  ===================================================================================
``member``, ``key``        a string, and a key
``count:integer``          another type: double, pattern, unix-time, key, or key1 for a key of the second key spec
``NX``, ``COUNT count``    a keyword, and a value behind a keyword
``[NX]``, ``member...``    optional, and repeated. ``[GET pattern]...`` repeats the keyword, too
``(a b)``, ``(NX|XX)``     all of these, and one of these
``condition=(NX|XX)``      a name. Without it, the name is made from the parts: ``a_b``, ``nx``
``GT@6.2.0``               the version that added the argument. ``@-6.2.0``: the version that deprecated it
=========================  ===================================================================================
"""

import pkgutil
import re
from collections.abc import Iterator, Mapping
from contextlib import suppress
from functools import cache
from typing import Any, Final, Self

from raftkv.commands.command import Command

_FILES: Final = "blocking cluster connection keys scripting server"
_BLOCK: Final = re.compile(r"^((?:[A-Z].*\n)+)((?:  .*\n)+)", re.MULTILINE)
_PIECE: Final = re.compile(r"\.\.\.|@-?\d+\.\d+\.\d+|[a-z][\w-]*=|[][()|]|[\w:/-]+|\S")
_VALUE: Final = re.compile(r"^(.+?)(?::(string|integer|double|pattern|unix-time|key)(\d?))?$")
_ORDER: Final = ("name", "type", "key_spec_index", "token", "since", "deprecated_since", "flags", "arguments")
"""The order in which Redis tells the fields of an argument."""


Block = tuple[str, list[str]]
"""(the syntax of the arguments, the lines below it)"""


class CommandDocs:
    """The documentation of some commands, in the format above."""

    def __init__(self, text: str) -> None:
        self.blocks: dict[str, Block] = {}
        """By the name of the command. A subcommand has a name such as "client|kill", in the text, too."""

        self._facts: dict[str, Mapping[str, Any]] = {}
        for heads, body in _BLOCK.findall(text.replace("\r", "").replace("\n      ", " ")):
            for head in heads.splitlines():
                name, _, syntax = head.partition(" ")
                self.blocks[name.lower()] = syntax, [line[2:] for line in body.splitlines()]

    @classmethod
    def read(cls, package: str, *files: str) -> Self:
        return cls("\n".join((pkgutil.get_data(package, file) or b"").decode() for file in files))

    def facts(self, name: str) -> Mapping[str, Any]:
        """Return the fields of `Command` that the block of this command gives, and "help". Raises ValueError."""
        if name in self.blocks and name not in self._facts:
            self._facts[name] = _facts_in(name, self.blocks[name])
        return self._facts.get(name, {})


@cache
def general_docs() -> CommandDocs:
    """Return the documentation of the commands that belong to no data type."""
    return CommandDocs.read("raftkv.commands", *(f"docs/{file}.txt" for file in _FILES.split()))


def _facts_in(name: str, block: Block) -> Mapping[str, Any]:
    syntax, (summary, *lines) = block
    found: dict[str, Any] = {"summary": summary, "arguments": arguments_in(syntax), "history": (), "help": ()}
    for line in lines:
        label, _, text = line.partition(": ")
        match label.split():
            case ["since", version]:
                found |= {"since": version, "complexity": text}
            case ["changed", version]:
                found["history"] += ((version, text),)
            case ["deprecated", version]:
                found |= {"deprecated_since": version, "replaced_by": text, "doc_flags": ("deprecated",)}
            case ["tips"]:
                found["tips"] = tuple(text.split())
            case ["flags"]:
                found["doc_flags"] = tuple(text.split())
            case ["help"]:
                found["help"] += (text,)
            case _:
                raise ValueError(f"the documentation of {name} has a line of an unknown kind: {line!r}")
    return found


def arguments_in(syntax: str) -> tuple[dict[str, Any], ...]:
    """Return the arguments in the form of COMMAND DOCS. Raises ValueError."""
    pieces = [")", *reversed(_PIECE.findall(syntax))]
    with suppress(IndexError):  # a bracket is missing
        found = _group(pieces)
        if not pieces and found["type"] == "block":
            return tuple(found["arguments"])
    raise ValueError(f"the brackets do not fit in this syntax: {syntax}")


def _group(pieces: list[str]) -> dict[str, Any]:
    """Take arguments from the end of `pieces`, up to the closing parenthesis."""
    inner, type_ = [], "block"
    while pieces[-1] != ")":
        if pieces[-1] == "|":
            type_ = "oneof"
            pieces.pop()
        argument = _argument(pieces)
        inner.append({field: argument[field] for field in _ORDER if field in argument})
    pieces.pop()
    return {"name": "_".join(each["name"] for each in inner), "type": type_, "arguments": inner}


def _argument(pieces: list[str]) -> dict[str, Any]:
    """Take one argument from the end of `pieces`."""
    piece = pieces.pop()
    found: dict[str, Any]
    if piece == "[":
        found = _argument(pieces)
        found["flags"] = ["optional", *found.get("flags", ())]
        if pieces.pop() != "]":
            raise ValueError(f"square brackets in a syntax hold one argument, but do not close after {found['name']}")
    elif piece == "(":
        found = _group(pieces)
    elif piece in ("]", ")", "|", "..."):
        raise ValueError(f"an argument is missing before {piece} in a syntax")
    elif piece[0].islower() and piece.endswith("="):
        found = _argument(pieces) | {"name": piece[:-1]}
    elif piece[0].islower():
        [(name, type_, key_spec)] = _VALUE.findall(piece)
        found = {"name": name, "type": type_ or ("key" if name == "key" else "string")}
        if found["type"] == "key" or key_spec:
            found["key_spec_index"] = int(key_spec or 0)
    elif pieces[-1][0].islower() or pieces[-1] == "(":
        found = _argument(pieces) | {"token": piece}
    else:
        found = {"name": piece.lower(), "type": "pure-token", "token": piece}
    if pieces[-1].startswith("@"):
        version = pieces.pop()
        found["deprecated_since" if "-" in version else "since"] = version.lstrip("@-")
    if pieces[-1] == "...":
        pieces.pop()
        found["flags"] = ["optional", "multiple", "multiple_token"] if piece == "[" else ["multiple"]
    return found


def help_lines(docs: CommandDocs, container: str) -> Iterator[str]:
    """Yield what HELP says of the subcommands. Refused ones are left out, unless they have a line for HELP."""
    yield from docs.facts(container).get("help", ())
    for name in sorted(name for name in docs.blocks if name.startswith(f"{container}|")):
        about, arg = docs.facts(name), name.partition("|")[2].upper()
        if arg == "HELP" or (about["summary"] == "Refused here" and not about["help"]):
            continue
        lines = about["help"] or (f"{about['summary']}.",)
        if lines[0].split()[0] != arg:
            yield " ".join([arg, *map(_notation, about["arguments"])])
        yield from (line if line.split()[0] == arg else f"    {line}" for line in lines)


def usage(spec: Command) -> str:
    """The command and its arguments in the notation of manuals: ``SET key value [NX | XX]``."""
    return " ".join([spec.name.upper().replace("|", " "), *map(_notation, spec.arguments)])


def _notation(argument: Mapping[str, Any]) -> str:
    inner = argument.get("arguments", ())
    token = argument.get("token", "")
    name = argument["name"]
    match argument["type"]:
        case "pure-token":
            text = token
        case "oneof":
            text = " | ".join(_notation({**each, "flags": []}) for each in inner)
        case "block":
            text = " ".join(_notation(each) for each in inner)
        case _:
            text = name
    if token and argument["type"] != "pure-token":
        text = f"{token} {text}"
    flags = argument.get("flags", ())
    if "multiple" in flags:
        text = f"{text} [{text} ...]" if "optional" not in flags else f"{text} ..."
    return f"[{text}]" if "optional" in flags else text

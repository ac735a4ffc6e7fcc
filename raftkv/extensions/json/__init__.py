"""The JSON.* commands (docs/guides/json-and-search.md).

commands.py     the extension: arguments and replies
editing.py      changes to a decoded document
document.py     the stored type, and its RDB form
cbor.py         the RDB form of Redis 8.8, for imports
text.py         parses, measures and writes JSON text
path_syntax.py  parses both path syntaxes
paths.py        finds the matches of a path
regex.py        matches the operator =~, whose patterns regex_syntax.py parses
limits.py       limits, and the cost of a command

A script can store any reply. So replies, error texts, limits and costs are part of the replicated behavior: once
released, they change only in a new version of the Redis machine (see `REVISED_SINCE` in limits.py). They never include
a library's message.
"""

from raftkv.extensions.json.commands import json
from raftkv.extensions.json.document import Document
from raftkv.extensions.json.path_syntax import compile_path
from raftkv.extensions.json.paths import Path
from raftkv.extensions.json.text import to_text

__all__ = ["Document", "Path", "compile_path", "json", "to_text"]

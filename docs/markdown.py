"""Helpers for generating Markdown."""

import re


def escaped(text: str) -> str:
    """Plain text as Markdown. Code in backticks stays as it is."""
    return re.sub(r"(?s)(`+).+?\1|[*<|]", lambda found: found[0] if found[1] else f"\\{found[0]}", text)


def fenced(text: str, language: str = "text") -> str:
    return f"```{language}\n{text}\n```"

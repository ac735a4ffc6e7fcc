"""The traces and the excerpts of docs/internals/tour.md are those of the present code.

``RAFTKV_REWRITE=1 pytest tests/test_tour.py`` writes the present traces into the page. Check that its text still
explains them.
"""

import ast
import contextlib
import io
import os
import re
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[1]
TOUR = ROOT / "docs/internals/tour.md"
SESSION = re.compile(r"(?s)(?<=```pycon\n).*?(?=```)")
PROMPT = ">>> "


def with_present_traces(page):
    """Execute the page's input lines as the interactive interpreter does, and put the output below each."""
    names = {}

    def run(session):
        with contextlib.redirect_stdout(io.StringIO()) as output:
            for line in session[0].splitlines():
                if line.startswith(PROMPT):
                    print(line)
                    exec(compile(line.removeprefix(PROMPT), line, "single"), names)
        return output.getvalue()

    return SESSION.sub(run, page)


@pytest.mark.slow
def test_the_lines_print_what_the_page_shows():
    present = with_present_traces(TOUR.read_text("utf-8"))
    if os.environ.get("RAFTKV_REWRITE") == "1":
        TOUR.write_text(present, "utf-8")
    assert TOUR.read_text("utf-8") == present, __doc__
    assert max(session.count("\n") for session in SESSION.findall(present)) < 25, "trace fewer topics"


def test_a_wrong_trace_is_corrected():
    assert with_present_traces("```pycon\n>>> 1 + 1\n3\n```") == "```pycon\n>>> 1 + 1\n2\n```"


def test_each_excerpt_is_in_the_function_that_the_page_names():
    page = TOUR.read_text("utf-8")
    excerpts = re.findall(r"(?s)`(\w+)` in \[\S+\]\(([^)]+\.py)\)\):\n\n```py\n(.*?)```", page)
    assert len(excerpts) == page.count("```py\n") > 0
    for name, path, excerpt in excerpts:
        source = (TOUR.parent / path).read_text("utf-8")
        [definition] = [node for node in ast.walk(ast.parse(source)) if getattr(node, "name", "") == name]
        assert " ".join(excerpt.split()) in " ".join(ast.get_source_segment(source, definition).split()), path

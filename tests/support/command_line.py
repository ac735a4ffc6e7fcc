"""Run raftkv's command line in the process of the test."""

from functools import cache
from unittest.mock import patch

import typer.main
import typer.testing

_build_once = cache(typer.main.get_command)


class CliRunner(typer.testing.CliRunner):
    """Typer's runner builds the whole application for each call, which takes longer than most commands."""

    def invoke(self, *arguments, **options):
        with patch.object(typer.testing, "_get_command", _build_once):
            return super().invoke(*arguments, **options)

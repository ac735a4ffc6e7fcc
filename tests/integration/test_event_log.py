"""The manual's program for streams works on real members."""

import re
from pathlib import Path

import pytest

from tests.integration.cluster import Cluster

pytestmark = [pytest.mark.processes]


def test_the_program_of_the_documentation_works(cluster: Cluster, capsys: pytest.CaptureFixture[str]) -> None:
    [_, program] = re.findall(r"```python\n(.*?)```", Path("docs/guides/queues.md").read_text("utf-8"), re.DOTALL)
    exec(program.replace("7001", str(next(iter(cluster)).port)), {})
    assert capsys.readouterr().out == "send a bill for: book\nsend a bill for: lamp\n"

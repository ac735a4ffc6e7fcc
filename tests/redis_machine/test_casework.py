"""The client that runs the tables of cases."""

import pytest

from raftkv.redis.math import hll
from tests.redis_machine.casework import MachineClient, words


@pytest.mark.parametrize("line", ["PFADD k a", """EVAL "redis.pcall('PFADD', 'k', 'a')" 0"""])
def test_an_exception_in_a_write_fails_the_test(line: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(hll, "place_of", lambda _element: 1 // 0)
    with pytest.raises(AssertionError, match="ZeroDivisionError"):
        MachineClient().call(*words(line))

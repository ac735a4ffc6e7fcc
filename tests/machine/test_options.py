"""Which options a member warns about. tests/group/test_machine_record.py tests their replication."""

from examples.counter import Counter
from raftkv.machine.options import Options


class Labelled(Counter):
    def __init__(self, **labels): ...


def test_variable_parameters_count_only_if_they_have_values():
    assert Options(Counter()).undecided == []
    assert Options(Labelled()).undecided == []
    assert Options(Labelled(color="red")).undecided == ["labels"]

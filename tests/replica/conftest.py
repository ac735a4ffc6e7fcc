import pytest

from tests.support.previous_format import previous_format


@pytest.fixture
def format_12():
    """Each member executes the writes of a `Machine`, as in a held upgrade from 0.17.0."""
    with previous_format("0.17.0"):
        yield

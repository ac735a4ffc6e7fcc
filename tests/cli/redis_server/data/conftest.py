from contextlib import ExitStack, closing

import pytest

from tests.cli.redis_server.data.volume import Volume
from tests.support import programs
from tests.support.ports import free_ports
from tests.support.server_programs import server_program


@pytest.fixture
def volume(tmp_path):
    with closing(Volume(tmp_path)) as made:
        yield made


@pytest.fixture
def lacks(tmp_path):
    """The file for the fault of this name (`faulty.py`)."""
    return tmp_path / "lacks"


@pytest.fixture
def make_members(tmp_path):
    """Returns a function that gives the volume of each of so many founders, with its flags."""

    def make(count):
        ports = dict(enumerate(free_ports(count), 1))
        founders = ("--cluster-members", ",".join(f"{number}=127.0.0.1:{port}" for number, port in ports.items()))
        volumes = {number: stack.enter_context(closing(Volume(tmp_path / str(number)))) for number in ports}
        return {
            volumes[number]: ("--node-id", number, "--peer-port", port, *founders) for number, port in ports.items()
        }

    with ExitStack() as stack:
        yield make


@pytest.fixture(params=["redis-server", *(pytest.param(name, marks=pytest.mark.deep) for name in ("redis8", "valkey"))])
def program(request):
    return server_program(request.param, programs.directory().parent)

"""Contained exceptions are counted, and fail the test that does not expect them."""

import pytest

from raftkv.commands.replies import OK
from raftkv.errors import CommandError
from raftkv.testing import Harness
from tests.integration.cluster import Cluster, ReplyError
from tests.support import internal_errors

COUNTER = "tests.machine.declared_examples:Counter"


@pytest.mark.parametrize(("command", "exception"), [("INCR a 13", "ZeroDivisionError"), ("MEDDLE", "StateError")])
@pytest.mark.parametrize("strict", ["no", "yes"])
def test_each_exception_is_counted_and_the_first_is_logged(make_cluster, command, exception, strict):
    client = make_cluster(machine_class=COUNTER, machine_strict=strict).connect()
    client.pipeline(command, command, command)
    assert b"\ninternal_errors:3\r" in client.ask("INFO stats")
    [event] = internal_errors.take()
    assert exception in event
    assert client.ask("CONFIG RESETSTAT") == OK
    assert b"\ninternal_errors:0\r" in client.ask("INFO stats")


@pytest.mark.internal_errors("KeyError")
def test_an_undeclared_exception_fails_the_test(cluster, request):
    with cluster.frontend.meter.contained("statistics"):
        raise ValueError("a bug")
    with pytest.raises(pytest.fail.Exception, match="ValueError: a bug"):
        internal_errors.check(request.node)


@pytest.mark.processes
@pytest.mark.long
@pytest.mark.parametrize("log_format", ["plain", "json"])
def test_exceptions_of_a_process_are_counted_and_noticed(tmp_path, log_format):
    with Cluster(tmp_path, 1, "--machine-class", COUNTER, "--log-format", log_format) as cluster:
        member = cluster.wait_leader()
        with member.client() as client:
            for command in ("INCR a 13", "MEDDLE"):
                with pytest.raises(ReplyError, match="internal error"):
                    client(*command.split())
            assert b"\ninternal_errors:2\r" in client("INFO", "stats")
        member.terminate()
    write, read = internal_errors.take()
    assert "ZeroDivisionError" in write
    assert "StateError" in read


def test_the_harness_logs_the_exception_of_a_read(caplog):
    with pytest.raises(CommandError, match="internal error in 'meddle'"):
        Harness(COUNTER).call("MEDDLE")
    assert "outside of a write" in caplog.text

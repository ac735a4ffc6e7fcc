"""Checks the rule of `raftkv/server/collector.py`: what outlives a turn must not end as a reference cycle."""

import gc
from collections import Counter
from contextlib import contextmanager
from unittest import mock


def cyclic_garbage():
    """Return the types of the objects that only a collection can free, with their counts."""
    gc.set_debug(gc.DEBUG_SAVEALL)
    gc.collect()
    gc.set_debug(0)
    found = Counter(type(each).__qualname__ for each in gc.garbage)
    gc.garbage.clear()
    return found


async def cycles_left_by(failing_call, error_type):
    """Return the `cyclic_garbage` of some calls that raise `error_type`."""

    async def fails():
        try:
            await failing_call()
        except error_type:
            return True
        return False

    assert await fails()  # the first call may import modules
    exempt = gc.get_objects()  # older objects must not become garbage meanwhile
    gc.disable()
    try:
        for _ in range(5):  # a worker thread may still refer to the last one
            assert await fails()
        return cyclic_garbage()
    finally:
        exempt.clear()
        gc.enable()


@contextmanager
def no_lasting_cycles(cluster):
    """Fail if a member of this `Cluster` leaks. The oldest generation stands for the frozen objects: the survivors of
    each turn enter it, and it is not collected until the end."""
    turn, restart = cluster.turn, cluster.restart
    exempt = gc.get_objects()  # older objects must not become garbage meanwhile

    def turn_and_collect(*arguments, **options):
        turn(*arguments, **options)
        gc.collect(1)

    def keep_and_restart(member):
        """The cycles of a real member end with its process."""
        exempt.append((cluster.replicas[member], cluster.ports.get(member)))
        restart(member)

    gc.disable()
    try:
        with mock.patch.multiple(cluster, turn=turn_and_collect, restart=keep_and_restart):
            yield
        cluster.forget_closed_clients()
        gc.collect(1)
        found = cyclic_garbage()
    finally:
        exempt.clear()
        gc.enable()
    assert not found, f"a reference cycle outlived a turn: {found}"

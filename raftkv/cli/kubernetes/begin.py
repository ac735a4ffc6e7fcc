"""The three ways on after most volumes are lost. Each makes one pod the whole cluster, which the others then join.

The pod's directory is written first, then the ConfigMap, and only then does its member go on (`datadir/hold.py`). The
ConfigMap names what was given up. So other pods set their old data aside, also if they come back much later.

With several groups, a survivor goes on as its group. The other two ways begin a new cluster, so they are refused: the
Service would lead to both clusters.
"""

import time
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path

import trio
import typer

from raftkv.cli import recover
from raftkv.cli.archive import machine_maker
from raftkv.cli.kubernetes.pod import Pod
from raftkv.cli.past import state_at
from raftkv.cli.source import opened
from raftkv.client.status import MemberStatus
from raftkv.datadir import auto_id, data_directory
from raftkv.datadir.backup import restore_state
from raftkv.datadir.hold import held
from raftkv.datadir.origin import ClusterOrigin
from raftkv.datadir.recovery import Recovery
from raftkv.errors import InvalidRequest, NotDone, OutcomeUnknown
from raftkv.runtime import clock
from raftkv.server.machine_loading import make_machine
from raftkv.storage.files import Files


def ways_on(pod: Pod, are_several_groups: bool) -> list[str]:
    command = f"kubectl exec -it {pod.name_of(pod.ordinal)} -- raftkv kubernetes begin"
    survivor = command if pod.stored() else "kubectl exec -it POD-WITH-DATA -- raftkv kubernetes begin"
    archive = pod.settings.backup.directory or "s3://BUCKET/PREFIX"
    new_cluster = [] if are_several_groups else [f"{command} --from {archive}", f"{command} --empty"]
    return [f"{survivor} --this-member", *new_cluster]


def from_this_member(yes: bool) -> None:
    pod = Pod()
    statuses, stored = _statuses_without_leader(pod), pod.stored()
    survivors = {ordinal: status.commit for ordinal, status in statuses.items() if status.cluster_id}
    best = max(survivors, key=lambda ordinal: (survivors[ordinal], ordinal == pod.ordinal), default=pod.ordinal)
    if best != pod.ordinal:
        raise InvalidRequest(
            f"{pod.name_of(best)} has more data than this pod. Nothing was changed. Run the command there"
        )
    if stored is None or stored.problem:
        problem = "this pod has no data" if stored is None else stored.problem
        raise InvalidRequest(f"{problem}. Nothing was changed. Choose --from or --empty")
    with (
        held(Files(), pod.data_dir, time.sleep),
        closing(Recovery(pod.data_dir, {stored.member_id: pod.address})) as it,
    ):
        typer.echo(recover.what_is_recovered(it.plan, Path(pod.data_dir)))
        recover.ask(yes)
        recover.execute(it, Path(pod.data_dir))
        others = {*it.plan.after.removed, *(statuses[ordinal].id for ordinal in survivors)} - {stored.member_id}
        _note(pod, stored.cluster_id, [*map(str, others)])


def anew(address: str, until: str, key_file: Path | None, yes: bool) -> None:
    """Begin a new cluster with the data at `address`. Empty: without data."""
    pod = Pod()
    if not pod.is_in_first_group or len(pod.api.record().groups) > 1:
        raise InvalidRequest(
            "this would begin a new cluster, to which the other shards do not belong. Nothing was changed. Use"
            " --this-member, or install a new release with one shard, and run the command there"
        )
    statuses = _statuses_without_leader(pod)
    with ExitStack() as stack:
        replay = None
        if address:
            replay = state_at(stack.enter_context(opened(address, key_file)), until, "", machine_maker("", None))
        typer.echo(f"A new cluster begins in this pod, {'with this data' if address else 'WITHOUT DATA'}.")
        if having := [pod.name_of(ordinal) for ordinal, status in sorted(statuses.items()) if status.cluster_id]:
            typer.echo(f"GIVEN UP: the data of {', '.join(having)}. It is set aside on the same volume.")
        recover.ask(yes)
        with _replacing(pod, [status.cluster_id for status in statuses.values()]):
            if replay is None:
                begin_empty(pod)
            else:
                number, began = _new_cluster(pod)
                restore_state(replay.meta, replay.slices(), pod.data_dir, number, began, Files())


def begin_empty(pod: Pod) -> None:
    auto_id.begin_cluster(Files(), pod.data_dir, *_new_cluster(pod), make_machine(pod.settings).name)


def _new_cluster(pod: Pod) -> tuple[int, ClusterOrigin]:
    number = auto_id.choose_number(None, clock.new_random())
    return number, ClusterOrigin(clock.new_cluster_id(), {number: pod.address})


@contextmanager
def _replacing(pod: Pod, given_up: list[str]) -> Iterator[None]:
    """Give the body an empty data directory, and note the cluster that it writes there."""
    files = Files()
    with held(files, pod.data_dir, time.sleep):
        if data_directory.content(files, pod.data_dir):
            typer.echo(f"The old data of this pod is in {data_directory.set_aside_once(files, pod.data_dir)}")
        yield
        stored = pod.stored()
        assert stored is not None
        _note(pod, stored.cluster_id, given_up)


def _statuses_without_leader(pod: Pod) -> dict[int, MemberStatus]:
    """Ordinal -> RAFT.STATUS. Raises InvalidRequest if the cluster works, and NotDone if that is unknown."""
    ordinals = range(1, pod.api.replicas() + 1)
    statuses = trio.run(pod.statuses, ordinals)
    for ordinal, status in statuses.items():
        if status.leader:
            raise InvalidRequest(f"{pod.name_of(ordinal)} knows a leader, so the cluster works. Nothing was changed")
    if silent := [pod.name_of(ordinal) for ordinal in ordinals if ordinal not in statuses]:
        typer.echo(f"No answer from {', '.join(silent)}. Any data there will be GIVEN UP.")
    return statuses


def _note(pod: Pod, cluster_id: str, given_up: list[str]) -> None:
    try:
        pod.api.note_new_beginning(cluster_id, given_up)
    except NotDone as error:
        raise OutcomeUnknown(
            f"this pod leads cluster {cluster_id} now, but {error}. Delete the volumes of other pods that have old data"
        ) from None
    typer.echo(f"Done. This pod leads cluster {cluster_id}, and the others join it.")

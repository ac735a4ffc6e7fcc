"""Runs the member of a pod. A member with sound data needs no API server for that.

Pod 1 begins the cluster only if the ConfigMap names none, all other pods say that they have none, and the archive is
empty. It writes its directory, then the ConfigMap, and only then serves. All other empty pods join. The pods of a
further group only join: group 1's list of groups decides which of them begins the group, once.
"""

import itertools
import time
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any, Final

import trio

from raftkv import config
from raftkv.addresses import FIRST_GROUP
from raftkv.cli.kubernetes.begin import begin_empty, ways_on
from raftkv.cli.kubernetes.copies import sync_record, sync_secret
from raftkv.cli.kubernetes.pod import HandshakeFailed, Pod
from raftkv.client.status import ListedPeer, read_status
from raftkv.datadir.data_directory import set_aside_once
from raftkv.datadir.hold import held, is_held
from raftkv.errors import NotDone, RaftkvError, ServerStopped
from raftkv.net.listeners import listen
from raftkv.server import app
from raftkv.server.handle import EmbeddedServer
from raftkv.storage.archive import archives_in
from raftkv.storage.files import Files
from raftkv.storage.stores import store_of
from raftkv.web.loading import health_checks

RETRY_S: Final = 1.0
LOOK_S: Final = 3.0
LOOKS_TO_WARN: Final = 5
LOOKS_BETWEEN_WARNINGS: Final = 20
LOOKS_BETWEEN_SYNCS: Final = 5
FIRST_ORDINALS: Final = range(1, 6)
"""Every majority of up to nine pods includes one of these."""


def start() -> int:
    """Returns the exit code."""
    pod = Pod()
    is_wanted_back = trio.run(_prepare, pod)
    # The chart's cluster.join names five pods, whatever the number of replicas is.
    values = {"cluster.rebuild": is_wanted_back, "cluster.allow_single_voter": True}
    settings = config.with_values(values, "kubernetes", pod.settings)
    return app.run(settings, beside=partial(_look_after, pod))


async def _prepare(pod: Pod) -> bool:
    """Do what must come before the member starts. Returns whether it was removed, and is to come back."""
    http, said = pod.settings.http, ""
    listeners = await listen(http.host, http.port, "http.port")
    with health_checks(listeners, "this pod waits before its member starts: see its log", pod.log):
        while True:
            try:
                return await _try_to_prepare(pod)
            except (NotDone, OSError) as error:
                if str(error) != said:
                    pod.log.info("start_delayed", reason=str(error))
                said = str(error)
                await trio.sleep(RETRY_S)


async def _try_to_prepare(pod: Pod) -> bool:
    if not await trio.Path(pod.settings.tls.cert_file).exists():
        raise NotDone("the kubelet has not mounted the certificate yet")
    if is_held(Files(), pod.data_dir):
        raise NotDone("a command works on the data directory")
    if pod.stored() is not None:
        with suppress(NotDone):
            _set_aside_if_given_up(pod)
    stored = pod.stored()
    if stored is not None:
        return stored.is_removed and pod.ordinal <= pod.api.replicas()
    if pod.is_in_first_group and pod.ordinal == 1 and await _is_first_start(pod):
        begin_empty(pod)
        while (stored := pod.stored()) is not None:
            with suppress(NotDone):
                pod.api.note_cluster(stored.cluster_id)
                break
            await trio.sleep(RETRY_S)
    return False


async def _is_first_start(pod: Pod) -> bool:
    """Whether the cluster has never run: no record, other pod or archive has a trace of it.

    Raises NotDone and OSError while that is not known.
    """
    if pod.api.record().cluster_id:
        return False
    others = range(2, pod.api.replicas() + 1)
    statuses = await pod.statuses(others)
    if any(status.cluster_id or status.unusable_data for status in statuses.values()):
        return False
    if missing := [pod.name_of(ordinal) for ordinal in others if ordinal not in statuses]:
        raise NotDone(f"no answer from {', '.join(missing)}, which may have data")
    archive = pod.settings.backup.directory
    return not (archive and archives_in(store_of(archive, Files()), archive))


def _set_aside_if_given_up(pod: Pod) -> None:
    stored = pod.stored()
    if stored is not None and pod.api.record().has_given_up(stored):
        with held(Files(), pod.data_dir, time.sleep):
            if pod.stored() == stored:
                kept = set_aside_once(Files(), pod.data_dir)
                pod.log.warning("data_set_aside", kept_as=kept, reason="an operator has run raftkv kubernetes begin")


async def _look_after(pod: Pod, server: EmbeddedServer, log: Any) -> None:
    """Do what needs the API server while the member runs."""
    pod.log, looks_without_leader, said = log, 0, ""
    for look in itertools.count():
        await trio.sleep(LOOK_S)
        try:
            status = read_status(server.inspect())
            looks_without_leader = 0 if status.leader else looks_without_leader + 1
            if looks_without_leader % LOOKS_BETWEEN_WARNINGS == LOOKS_TO_WARN:
                await _explain_no_leader(pod, status.is_sharded)
            if looks_without_leader:
                await _in_thread(partial(_set_aside_if_given_up, pod))
            if status.is_leader:
                await _in_thread(partial(_note, pod, status.cluster_id, list(status.groups) or [FIRST_GROUP]))
                await _remove_lost_pods(pod, status.peers)
            if status.is_leader or look % LOOKS_BETWEEN_SYNCS == 0:
                await _in_thread(partial(sync_record, pod.api, pod.data_dir))
                await _in_thread(partial(sync_secret, pod.secret_api, pod.data_dir))
        except ServerStopped:
            pass
        except Exception as error:
            if str(error) != said:
                log.warning("kubernetes_failed", reason=str(error), exc_info=not isinstance(error, RaftkvError))
            said = str(error)


async def _explain_no_leader(pod: Pod, is_sharded: bool) -> None:
    try:
        statuses = await pod.statuses(FIRST_ORDINALS)
    except HandshakeFailed as error:
        pod.log.error("handshake_failed", reason=str(error))  # noqa: TRY400 (no traceback)
        return
    if knowing := sorted(ordinal for ordinal, status in statuses.items() if status.leader):
        reason = f"{pod.name_of(knowing[0])} knows a leader, so the cluster works, but this pod does not hear from it"
        pod.log.warning("leader_unreachable", reason=reason, to_do="If this lasts, check DNS and the network policies")
    else:
        reason = "no pod leads. If pods are only down or starting, wait. If most volumes are lost, choose a way on"
        pod.log.error("cluster_down", reason=reason, to_do=ways_on(pod, is_sharded))


def _note(pod: Pod, cluster_id: str, groups: list[int]) -> None:
    record = pod.api.record()
    if pod.is_in_first_group and record.groups != groups:
        pod.api.note_groups(groups)
    if not record.cluster_id:  # the release may have been made anew
        pod.api.note_cluster(cluster_id)


async def _remove_lost_pods(pod: Pod, peers: tuple[ListedPeer, ...]) -> None:
    """Remove the members of pods that were scaled away, and could not leave, because their node was down."""
    if silent := [peer for peer in peers if not peer.connected]:
        replicas = await _in_thread(pod.api.replicas)
        for peer in silent:
            if pod.is_above(peer.address, replicas):
                await pod.call("RAFT.NODE", "REMOVE", peer.id)


async def _in_thread[T](work: Callable[[], T]) -> T:
    return await trio.to_thread.run_sync(work, abandon_on_cancel=True)

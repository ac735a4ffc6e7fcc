"""The Secret, the ConfigMap and the scale of the StatefulSet. All three have the same name, unless the variable
SECRET names the Secret, which all groups share."""

import json
import os
import ssl
import urllib.error
import urllib.request
from collections.abc import Callable
from http import HTTPStatus
from http.client import HTTPException
from pathlib import Path
from typing import Any, Final, NamedTuple

from raftkv.addresses import FIRST_GROUP, join_address
from raftkv.datadir.auto_id import Stored
from raftkv.errors import NotDone

ACCOUNT: Final = Path("/var/run/secrets/kubernetes.io/serviceaccount")
TIMEOUT_S: Final = 5.0
TRIES_MAX: Final = 20

Data = dict[str, str]


class Gone(NotDone):
    """The object is not there, or this pod has lost its rights. Both happen when the release is deleted."""


class _Conflict(NotDone):
    """Somebody else has changed the object first."""


class Record(NamedTuple):
    """The content of the ConfigMap.

    cluster_id: empty before the first start. So a loss of all volumes differs from a first start.
    given_up: the ids of the clusters and members that an operator has given up (`begin.py`).
    groups: those of the cluster, in the ConfigMap of group 1. The chart refuses to leave one of them out.
    """

    cluster_id: str
    given_up: list[str]
    groups: list[int]

    def has_given_up(self, stored: Stored | None) -> bool:
        return stored is not None and bool({stored.cluster_id, str(stored.member_id)} & {*self.given_up})


class Api:
    """All methods block, and raise NotDone."""

    def __init__(self, name: str) -> None:
        self._name = name

    def replicas(self) -> int:
        return int(self._ask("apis/apps/v1", f"statefulsets/{self._name}/scale")["spec"].get("replicas", 0))

    def record(self) -> Record:
        data = self._ask("api/v1", f"configmaps/{self._name}").get("data", {})
        return Record(data.get("cluster", ""), data.get("given-up", "").split(), _groups_in(data))

    def note_cluster(self, cluster_id: str) -> None:
        """Name the cluster, unless the ConfigMap names one."""
        self.change("configmaps", lambda data: {} if data.get("cluster") else {"cluster": cluster_id})

    def note_groups(self, groups: list[int]) -> None:
        text = " ".join(map(str, groups))
        self.change("configmaps", lambda data: {} if _groups_in(data) == groups else {"groups": text})

    def note_new_beginning(self, cluster_id: str, given_up: list[str]) -> None:
        def changed(data: Data) -> Data:
            words = {*data.get("given-up", "").split(), data.get("cluster", ""), *given_up} - {"", cluster_id}
            return {"cluster": cluster_id, "given-up": " ".join(sorted(words))}

        self.change("configmaps", changed)

    def change(self, kind: str, change: Callable[[Data], Data]) -> Data:
        """Write the entries that `change` returns for the present ones, unless these have changed meanwhile. Return
        all entries."""
        path = f"{kind}/{self._name}"
        for _ in range(TRIES_MAX):
            found = self._ask("api/v1", path)
            present: Data = found.get("data", {})
            data, version = change(present), found["metadata"]["resourceVersion"]
            try:
                if data:
                    self._ask("api/v1", path, {"metadata": {"resourceVersion": version}, "data": data})
            except _Conflict:
                continue
            return present | data
        raise NotDone(f"{path} changes all the time")

    def _ask(self, group: str, path: str, patch: object = None) -> Any:
        try:
            server = join_address(os.environ["KUBERNETES_SERVICE_HOST"], int(os.environ["KUBERNETES_SERVICE_PORT"]))
            request = urllib.request.Request(
                f"https://{server}/{group}/namespaces/{(ACCOUNT / 'namespace').read_text()}/{path}",
                method="GET" if patch is None else "PATCH",
                data=None if patch is None else json.dumps(patch).encode(),
                headers={
                    "Authorization": f"Bearer {(ACCOUNT / 'token').read_text()}",  # the kubelet renews it
                    "Content-Type": "application/merge-patch+json",
                },
            )
            context = ssl.create_default_context(cafile=ACCOUNT / "ca.crt")
            context.verify_flags &= ~ssl.VERIFY_X509_STRICT  # the authorities of many clusters are older than this
            with open_directly(request, context) as answer:
                return json.load(answer)
        except urllib.error.HTTPError as error:
            is_gone = error.code in (HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN, HTTPStatus.NOT_FOUND)
            kind = Gone if is_gone else _Conflict if error.code == HTTPStatus.CONFLICT else NotDone
            raise kind(f"the API server answers {error.code} {error.reason} for {path}") from None
        except (OSError, HTTPException, KeyError, ValueError) as error:
            raise NotDone(f"the API server of Kubernetes cannot be asked for {path}: {error}") from None


def _groups_in(data: Data) -> list[int]:
    return [int(word) for word in data.get("groups", "").split()] or [FIRST_GROUP]


def open_directly(request: urllib.request.Request | str, context: ssl.SSLContext | None = None) -> Any:
    """Like `urlopen`. A proxy that is set for S3 must not be asked."""
    handlers = [urllib.request.HTTPSHandler(context=context)] if context else []
    try:
        return urllib.request.build_opener(urllib.request.ProxyHandler({}), *handlers).open(request, timeout=TIMEOUT_S)
    except urllib.error.HTTPError as error:
        error.close()  # it holds the connection
        raise

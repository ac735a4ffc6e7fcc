"""Each pod keeps a copy of the Secret and the ConfigMap on its volume, and writes back what they have lost.

The chart ships both objects empty, so a forced upgrade erases them, possibly while no pod runs. An object's present
entries take precedence over a copy, which may be outdated. The copies are beside the data directory, so they stay when
the data is set aside.
"""

import json
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Final

from raftkv.cli.kubernetes.api import Api, Data
from raftkv.storage.files import Files

PASSWORD: Final = "password"
CERTIFICATE: Final = "tls.crt"
_TLS_ENTRIES: Final = (CERTIFICATE, "tls.key", "ca.crt")


def sync_secret(api: Api, data_dir: str) -> Data:
    """Return the entries of the Secret. Raises NotDone."""
    return _sync(api, "secrets", data_dir, _lost_secrets)


def sync_record(api: Api, data_dir: str) -> None:
    """Synchronize the ConfigMap with this pod's copy. Raises NotDone."""
    _sync(api, "configmaps", data_dir, _lost_record)


def _sync(api: Api, kind: str, data_dir: str, lost: Callable[[Data, Data], Data]) -> Data:
    files, volume, name = Files(), str(Path(data_dir).parent), f"{kind}.json"
    copy: Data = {}
    with suppress(OSError, ValueError):  # a corrupt copy is replaced
        copy = files.read_json(volume, name, Data) or {}
    present = api.change(kind, lambda data: lost(data, copy))
    if present != copy:
        with suppress(OSError):  # a full volume must not keep a pod from starting, and the next call tries again
            files.replace_whole(volume, name, json.dumps(present).encode())
    return present


def _lost_secrets(present: Data, copy: Data) -> Data:
    lost = [] if PASSWORD in present else [PASSWORD]
    if CERTIFICATE not in present:
        lost += _TLS_ENTRIES
    return {name: copy[name] for name in lost if name in copy}


def _lost_record(present: Data, copy: Data) -> Data:
    """A pod that has missed a recovery may write first. So what any copy has given up stays given up."""
    given_up = {*present.get("given-up", "").split(), *copy.get("given-up", "").split()}
    merged = present | copy if present.get("cluster") in given_up else copy | present
    if given_up:
        merged["given-up"] = " ".join(sorted(given_up))
    return {name: value for name, value in merged.items() if present.get(name) != value}

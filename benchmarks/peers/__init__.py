"""The systems that are measured, by the names that ``--peers`` uses."""

from benchmarks.peers.base import Peer, Unavailable
from benchmarks.peers.etcd import Etcd
from benchmarks.peers.pysyncobj import PySyncObj, PySyncObjTuned
from benchmarks.peers.raftkv import Raftkv, RaftkvWithLeases
from benchmarks.peers.redis import Redis, RedisReplicas, RedisWait
from benchmarks.peers.redisraft import RedisRaft

DEFAULT_PEERS: tuple[type[Peer], ...] = (Raftkv, RedisReplicas, RedisWait, RaftkvWithLeases, Etcd)
OPTIONAL_PEERS: tuple[type[Peer], ...] = (RedisRaft, Redis, PySyncObj, PySyncObjTuned)
PEERS: dict[str, type[Peer]] = {peer.name: peer for peer in DEFAULT_PEERS + OPTIONAL_PEERS}

__all__ = ["DEFAULT_PEERS", "PEERS", "Peer", "Unavailable"]

"""Proxies in front of peer ports that can drop all traffic between two processes, without the rights of root.

Unlike `Partitions`, they close nothing, and tell the caller by its socket instead of its first frame. So they work with
TLS, and a relayed connection counts as one of its relay.
"""

import socket
import threading
from contextlib import suppress
from pathlib import Path


class LossyNetwork:
    """`members`: their proxy's port -> `Member`. `broken`: the pairs of ids between which nothing passes."""

    def __init__(self, members) -> None:
        self._members = members
        self.broken: list[set[int]] = []
        self._sockets = [socket.create_server(("127.0.0.1", port)) for port in members]
        for server, member in list(zip(self._sockets, members.values(), strict=True)):
            _start(self._listen, server, member)

    def close(self) -> None:
        for sock in self._sockets:
            _shut(sock)
            sock.close()

    def _listen(self, server, member) -> None:
        with suppress(OSError):
            while True:
                _start(self._serve, server.accept()[0], member)

    def _serve(self, incoming, member) -> None:
        self._sockets.append(incoming)
        with incoming, suppress(OSError), socket.create_connection(("127.0.0.1", member.peer_port)) as outgoing:
            self._sockets.append(outgoing)
            pair = {self._caller(incoming), member.id}
            if None not in pair:
                back = _start(self._copy, outgoing, incoming, pair)
                self._copy(incoming, outgoing, pair)
                back.join()

    def _copy(self, source, target, pair) -> None:
        has_dropped = False
        with suppress(OSError):
            target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while data := source.recv(262144):
                if pair in self.broken:
                    has_dropped = True
                elif has_dropped:
                    break  # the stream has a gap
                else:
                    target.sendall(data)
        if pair not in self.broken:
            _shut(target)

    def _caller(self, incoming) -> int | None:
        """None: it has closed its socket already."""
        ports = [f"{address[1]:04X}" for address in (incoming.getpeername(), incoming.getsockname())]
        rows = map(str.split, Path("/proc/net/tcp").read_text().splitlines())
        names = {f"socket:[{row[9]}]" for row in rows if [row[1][-4:], row[2][-4:]] == ports}
        started = [member for member in self._members.values() if member.process is not None]
        return next((member.id for member in started if names & _open_files(member.pid)), None)


def _open_files(pid: int) -> set[str]:
    names = set()
    with suppress(OSError):
        for path in Path(f"/proc/{pid}/fd").iterdir():
            with suppress(OSError):
                names.add(str(path.readlink()))
    return names


def _shut(sock) -> None:
    with suppress(OSError):
        sock.shutdown(socket.SHUT_RDWR)


def _start(function, *args) -> threading.Thread:
    thread = threading.Thread(target=function, args=args, daemon=True)
    thread.start()
    return thread

"""The client port while a script blocks the event loop.

`raftkv status` must learn why the member does not answer (`client/running_script.py`). Its probe waits in the kernel's
queue behind the connections of ordinary clients. So all of them are accepted, and their first bytes are peeked at. The
probe gets its reply. The others are held unread, and are served when the script has ended.
"""

import contextlib
import socket
from collections.abc import Callable
from typing import Final

from raftkv.client.running_script import PROBE, RunningScript
from raftkv.net.listeners import BACKLOG, admit

_SILENT_MS_MAX: Final = 1000
"""A connection that has sent nothing for this long is not the probe."""


class HeldClients:
    """Closes `listening` at the end. `room`: how many more clients the member can serve."""

    def __init__(self, listening: list[socket.socket], room: int) -> None:
        self._listening = listening
        self._room = min(room, BACKLOG)
        self._held: dict[socket.socket, tuple[str, str]] = {}
        """Connection -> its two addresses, the oldest first."""

        self._silent: dict[socket.socket, int] = {}
        """Connection that may be the probe -> how long the script had run when it was accepted."""

    def poll(self, script: RunningScript) -> None:
        """Accept the waiting connections, and answer the probes among them. Never blocks."""

        def hold(sock: socket.socket, address: str, local_address: str) -> None:
            self._held[sock] = address, local_address
            self._silent[sock] = script.running_ms

        for listening in self._listening:
            listening.setblocking(False)
            with contextlib.suppress(OSError):  # nobody else waits, or no file descriptor is left
                for _ in range(self._room - len(self._held)):
                    admit(listening.accept()[0], hold)
        for sock, accepted_ms in list(self._silent.items()):
            if self._examine(sock, script) or script.running_ms - accepted_ms > _SILENT_MS_MAX:
                del self._silent[sock]

    def _examine(self, sock: socket.socket, script: RunningScript) -> bool:
        """Answer a probe, and close a connection that has ended without a command. False: it has sent nothing yet."""
        try:
            first = sock.recv(len(PROBE), socket.MSG_PEEK)
            if first == PROBE:
                sock.recv(len(PROBE))  # closing with unread bytes would reset the connection
                sock.send(script.as_reply())
            elif first:
                return True
        except BlockingIOError:
            return False
        except OSError:
            pass
        del self._held[sock]
        sock.close()
        return True

    def release(self, serve: Callable[[socket.socket, str, str], None]) -> None:
        for listening in self._listening:
            listening.close()
        for sock, addresses in self._held.items():
            serve(sock, *addresses)

"""A stand-in for DNS in the trio run of a test. It sends no packets."""

import socket
from contextvars import ContextVar

import trio

own_address = ContextVar("own_address", default="")
"""The IP address of the machine on which a task pretends to run. The tasks of a member inherit it."""


class NameServer:
    """`records`: name -> its IP addresses. `hanging`: the names whose look-up never ends."""

    def __init__(self, records: dict[str, list[str]]) -> None:
        self.records = records
        self.hanging: set[str] = set()
        trio.socket.set_custom_hostname_resolver(self)

    async def getaddrinfo(self, host, port, *_, **__):
        """Like glibc, it sorts the machine's own address first."""
        name = host.decode()
        if name in self.hanging:
            await trio.sleep_forever()
        if name not in self.records:
            raise socket.gaierror(socket.EAI_NONAME, "unknown")
        ips = sorted(self.records[name], key=lambda ip: ip != own_address.get())
        return [(socket.AF_INET6 if ":" in ip else socket.AF_INET, socket.SOCK_STREAM, 0, "", (ip, port)) for ip in ips]

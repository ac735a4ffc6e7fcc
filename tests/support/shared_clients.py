"""Couriers that make all their calls with one client, which keeps its connections."""

import asyncio

import httpx2

import raftkv
from tests.support.couriers import Courier, post

_WITH_ASYNCIO = httpx2.AsyncClient(trust_env=False, timeout=1000)
_BLOCKING = httpx2.Client(trust_env=False, timeout=1000)


class WithAsyncio(Courier):
    async def _call(self, url, key):
        await raftkv.offload(_WITH_ASYNCIO.post, url, headers={"Idempotency-Key": key})


class Blocking(Courier):
    async def _call(self, url, key):
        await raftkv.offload(_BLOCKING.post, url, headers={"Idempotency-Key": key})


class InThreadOfAsyncio(Courier):
    async def _call(self, url, key):
        await raftkv.offload(asyncio.to_thread, post, url, key)

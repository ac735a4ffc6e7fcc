"""A FastAPI service that never sells a seat twice. From the root of the checkout:

    pip install fastapi uvicorn
    uvicorn examples.tickets.app:app
    curl -X POST 'localhost:8000/seats/A1/hold?customer=ann'
    curl -X POST 'localhost:8000/seats/A1/buy?customer=ann'
    curl -X PATCH localhost:8000/customers/ann --json '{"language": "fr"}'

This embeds a single member, whose data is in TICKETS_DATA. For several workers, run a cluster:

    raftkv dev --temp --machine examples.tickets.seats:Seats
    TICKETS_CLUSTER=:7001,:7002,:7003 uvicorn examples.tickets.app:app --workers 4
"""

import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Annotated

from fastapi import Depends, FastAPI, Request
from fastapi.responses import JSONResponse

import raftkv
from raftkv.errors import CommandError, NotDone, OutcomeUnknown

from .seats import Profile, Seats, Status

Store = raftkv.Client | raftkv.EmbeddedServer


@asynccontextmanager
async def lifespan(_app: FastAPI) -> AsyncIterator[dict[str, Store]]:
    if addresses := os.environ.get("TICKETS_CLUSTER"):
        async with raftkv.connect(addresses.split(","), exactly_once=True, retry_for_ms=30_000) as client:
            yield {"store": client}
    else:
        async with raftkv.open_server(Seats, data=os.environ.get("TICKETS_DATA", "data/tickets")) as server:
            await server.await_leader()
            yield {"store": server}


async def get_store(request: Request) -> Store:
    store: Store = request.state.store
    return store


CurrentStore = Annotated[Store, Depends(get_store)]
app = FastAPI(lifespan=lifespan)


@app.get("/seats/{seat}")
async def status(seat: str, store: CurrentStore) -> dict[str, Status]:
    return {"status": await store.invoke(Seats.status, seat)}


@app.post("/seats/{seat}/hold", status_code=204)
async def hold(seat: str, customer: str, store: CurrentStore) -> None:
    await store.invoke(Seats.hold, seat, customer)


@app.post("/seats/{seat}/buy")
async def buy(seat: str, customer: str, store: CurrentStore) -> dict[str, int]:
    return {"ticket": await store.invoke(Seats.buy, seat, customer)}


@app.patch("/customers/{customer}")
async def update_profile(customer: str, changes: Profile, store: CurrentStore) -> Profile:
    return await store.invoke(Seats.update_profile, customer, changes)


@app.exception_handler(CommandError)
async def refused(_request: Request, error: CommandError) -> JSONResponse:
    if error.code != "CONFLICT":
        raise error
    return JSONResponse({"detail": str(error).removeprefix("CONFLICT ")}, 409)


@app.exception_handler(NotDone)
async def not_done(_request: Request, _error: NotDone) -> JSONResponse:
    return JSONResponse({"detail": "Nothing was changed. Try again."}, 503)


@app.exception_handler(OutcomeUnknown)
async def outcome_unknown(_request: Request, _error: OutcomeUnknown) -> JSONResponse:
    return JSONResponse({"detail": "The request may have succeeded. Check the seat."}, 504)

"""The application of gunicorn and uvicorn. A request has a load, and streams its records."""

import asyncio
import json
import time
from collections.abc import Awaitable, Callable, Iterator
from typing import Any
from urllib.parse import unquote

import brama

from .load import CIRCUIT, Load, Record, outcomes

payments = brama.Client(acquire_timeout=20, unreachable_after=60).circuit(CIRCUIT)
# With --preload, the workers fork from a process with threads, sockets and an unreported success.
payments.call(time.monotonic)


def wsgi(environ: dict[str, Any], start_response: Callable[..., object]) -> Iterator[bytes]:
    load = Load(*json.loads(unquote(environ["QUERY_STRING"])))
    start_response("200 OK", [])
    for outcome in outcomes(load):
        try:
            with payments.guard() as call:
                began = time.monotonic()
                time.sleep(load.call_seconds)
                record = _end(call, outcome, began)
        except brama.Rejected:
            record = Record("rejected", time.monotonic())
        yield json.dumps(record).encode() + b"\n"
        time.sleep(load.pause)


async def asgi(scope: dict[str, Any], _receive: object, send: Callable[..., Awaitable[None]]) -> None:
    load = Load(*json.loads(unquote(scope["query_string"])))
    await send({"type": "http.response.start", "status": 200})
    for outcome in outcomes(load):
        try:
            async with payments.guard() as call:
                began = time.monotonic()
                await asyncio.sleep(load.call_seconds)
                record = _end(call, outcome, began)
        except brama.Rejected:
            record = Record("rejected", time.monotonic())
        line = json.dumps(record).encode() + b"\n"
        await send({"type": "http.response.body", "body": line, "more_body": True})
        await asyncio.sleep(load.pause)
    await send({"type": "http.response.body"})


def _end(call: brama.Call, outcome: str, began: float) -> Record:
    record = Record(outcome, began, time.monotonic())
    if outcome == "failures":
        call.fail("boom")
    return record

"""Finds the event loop of asyncio, trio or gevent. It imports none of these libraries."""

import sys
from math import inf
from typing import Any


def asyncio_loop() -> Any:
    """The loop of asyncio that runs in this thread, or None."""
    events = sys.modules.get("asyncio.events")
    return events and events._get_running_loop()


def trio_token() -> Any:
    """The handle of the trio that runs in this thread, or None."""
    trio = sys.modules.get("trio")
    try:
        return trio and trio.lowlevel.current_trio_token()
    except RuntimeError:
        return None


def gevent_loop() -> Any:
    """The loop of gevent if the threads of this program are greenlets, or None."""
    monkey = sys.modules.get("gevent.monkey")
    patched = monkey and monkey.is_module_patched("threading")
    return sys.modules["gevent"].get_hub().loop if patched else None


def in_task() -> bool:
    return bool(asyncio_loop() or trio_token())


def in_event_loop() -> bool:
    return in_task() or bool(gevent_loop())


def visible_deadline() -> float:
    """The seconds until the caller is cancelled. Only trio tells that."""
    if not trio_token():
        return inf
    trio = sys.modules["trio"]
    return max(float(trio.current_effective_deadline() - trio.current_time()), 0)

"""Starts and joins the threads of a client."""

import threading
from collections.abc import Callable
from contextlib import closing
from contextvars import Context

from .._base.clock import real_time
from .._base.log import log
from .._transport.connection import Connection
from .link import Link


def new_thread(name: str, work: Callable[[], None]) -> threading.Thread:
    def run() -> None:
        # The work belongs to no request, so it gets none of the caller's context variables.
        Context().run(work)
        # With gevent, this can be the child of a fork. There, `threading` has forgotten the
        # thread, and would print an error at its end. This call makes it known again.
        threading.current_thread()

    return threading.Thread(target=run, name=f"brama-{name}", daemon=True)


class Threads:
    def __init__(self, link: Link) -> None:
        self._link = link
        self._threads: list[threading.Thread] = []

    def start(self, name: str, work: Callable[[], None]) -> None:
        """Raises `RuntimeError` if the process can start no thread."""
        thread = new_thread(name, work)
        with self._link.shared.lock:
            Context().run(thread.start)
            self._threads = [*(other for other in self._threads if other.is_alive()), thread]

    def repeat(self, name: str, step: Callable[[Connection], None]) -> None:
        """Runs `step` again and again, with a connection of its own, until the client closes."""
        connection, shared = self._link.connect(), self._link.shared

        def run() -> None:
            with closing(connection):
                while not shared.alone:
                    try:
                        step(connection)
                    except Exception:
                        if not shared.alone:
                            log.exception("the %s failed, and continues in a second", name)
                            connection.pause(1)

        self.start(name, run)

    def join(self, deadline: float) -> None:
        for thread in self._threads:
            if thread is not threading.current_thread():
                thread.join(max(deadline - real_time(), 0))

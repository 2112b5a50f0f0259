"""The service to which the consumers post their messages. It records each call."""

import threading
import time
from contextlib import ExitStack, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Literal, NamedTuple

from conformance.ports import HOST

# `refuse` answers 503, and `reset` closes the connection.
Fault = Literal["refuse", "reset", "hang"]


class Call(NamedTuple):
    ended: float
    consumer: str
    body: str
    succeeded: bool


class _Server(ThreadingHTTPServer):
    request_queue_size = 128


class Dependency:
    """A message that begins with `poison` always gets a 500. Times are in seconds."""

    def __init__(self, owner: ExitStack, timeout: float) -> None:
        self.fault: Fault | None = None
        self.latency = 0.02
        # If set, one worker serves all calls in their order, also those whose callers have left.
        self.service_time = 0.0
        self.calls: list[Call] = []
        self._timeout, self._free_at, self._lock = timeout, 0.0, threading.Lock()
        answer = self._answer

        class Handler(BaseHTTPRequestHandler):
            def do_POST(self) -> None:
                body = self.rfile.read(int(self.headers["Content-Length"])).decode()
                if status := answer(self.path.strip("/"), body):
                    with suppress(ConnectionError):
                        self.send_response_only(status)
                        self.send_header("Content-Length", "0")
                        self.end_headers()

        server = owner.enter_context(_Server((HOST, 0), Handler))
        threading.Thread(target=server.serve_forever, daemon=True).start()
        owner.callback(server.shutdown)
        self.url = f"http://{HOST}:{server.server_port}"

    def finished(self) -> set[str]:
        return {call.body for call in self.calls[:] if call.succeeded}

    def _answer(self, consumer: str, body: str) -> int | None:
        began, fault = time.monotonic(), self.fault
        if fault or body.startswith("poison"):
            self.calls.append(Call(began, consumer, body, False))
            time.sleep(2 * self._timeout if fault == "hang" else 0)
            return {None: 500, "refuse": 503}.get(fault)
        with self._lock:
            self._free_at = max(self._free_at, began) + self.service_time
            seconds = self._free_at - began if self.service_time else self.latency
        time.sleep(seconds)
        ended = time.monotonic()
        self.calls.append(Call(ended, consumer, body, ended - began < self._timeout))
        return 200

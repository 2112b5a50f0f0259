"""Callers that charge without a pause, and expect that no call fails."""

import threading
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from http.client import HTTPConnection

from conformance.expect import PATIENCE, until
from conformance.ports import HOST


class Load:
    """`keeps` has a value for each caller: whether it keeps its connection."""

    def __init__(self, port: int, keeps: Sequence[bool]) -> None:
        self.bodies: list[bytes] = []
        self._stop, self._threads = threading.Event(), ThreadPoolExecutor(len(keeps))
        self._callers = [self._threads.submit(self._call, port, keep) for keep in keeps]

    @property
    def calls(self) -> int:
        return len(self.bodies)

    def await_more(self, calls: int) -> None:
        wanted = self.calls + calls
        until(lambda: self.calls >= wanted or any(caller.done() for caller in self._callers))

    def __enter__(self) -> Load:
        return self

    def __exit__(self, *_: object) -> None:
        self._stop.set()
        self._threads.shutdown()
        for caller in self._callers:
            caller.result()

    def _call(self, port: int, keep: bool) -> None:
        with closing(HTTPConnection(HOST, port, timeout=PATIENCE)) as connection:
            while not self._stop.is_set():
                connection.request("POST", "/v1/charges", "amount=500")
                response = connection.getresponse()
                self.bodies.append(body := response.read())
                assert response.status == 200, body
                assert not (keep and response.will_close)
                if not keep:
                    connection.close()

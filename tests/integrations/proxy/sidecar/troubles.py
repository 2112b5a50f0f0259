"""What the log says about an upstream that is down, and about one with a quota."""

import socket
import threading
import time

from conformance.expect import PATIENCE, until
from conformance.ports import HOST, reserve

from .file import ADMIN, dependency
from .proxy import send
from .stage import Stage
from .upstream import Request, Response, json_response

# Calls a second.
QUOTA = 3


class Quota:
    def __init__(self) -> None:
        self._left, self._at = float(QUOTA), time.monotonic()

    def __call__(self, _: Request) -> Response:
        before, self._at = self._at, time.monotonic()
        self._left = min(QUOTA, self._left + (self._at - before) * QUOTA)
        if self._left < 1:
            return json_response(429, {})
        self._left -= 1
        return json_response(200, {})


def check(stage: Stage) -> None:
    closed, quota = reserve(stage.owner), stage.upstream(Quota(), False)
    text = ADMIN + dependency("ledger", f"http://{HOST}:{closed}") + dependency("quota", quota.url)
    proxy = stage.file_proxy("troubles", text)

    assert send(proxy.ports[0], "/secret?secret")[0].status == 502
    until(lambda: "upstream_unreachable" in proxy.log())
    [line] = [line for line in proxy.log().splitlines() if "upstream_unreachable" in line]
    assert all(word in line for word in ("ledger", "502", "refused")), line
    assert "secret" not in proxy.log()

    # A log names only the first cause. Without failures of its own, a proxy has no other.
    healthy = stage.upstream(lambda _: json_response(200, {}), False)
    other = stage.file_proxy("other", ADMIN + dependency("quota", healthy.url))

    def is_limited(port: int) -> bool:
        return any(send(port, "/")[0].getheader("Brama-Shedding-Cause") == "quota" for _ in range(2))

    until(lambda: is_limited(proxy.ports[1]))
    until(lambda: all([is_limited(proxy.ports[1]), is_limited(other.ports[0])]))
    until(lambda: "quota rejects calls" in other.log())
    assert "the dependency throttles calls" in other.log(), other.log()


def check_slow_upload(stage: Stage) -> None:
    """The upstream reads 60 kB a second, so the kernel's buffers alone outlast the timeout."""
    size = 420_000
    server = stage.owner.enter_context(socket.create_server((HOST, 0)))
    server.settimeout(PATIENCE)

    def read_slowly() -> None:
        with server.accept()[0] as connection:
            began, read = time.monotonic(), 0
            while read < size and (piece := connection.recv(6000)):
                read += len(piece)
                time.sleep(max(0, began + read / 60_000 - time.monotonic()))
            connection.sendall(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")
            connection.recv(size)

    threading.Thread(target=read_slowly, daemon=True).start()
    text = dependency("slow", f"http://{HOST}:{server.getsockname()[1]}")
    text = text.replace(f'"{PATIENCE:.0f}s"', '"3s"')
    response, body = send(stage.file_proxy("slow", ADMIN + text).ports[0], "/", "x" * size)
    assert response.status == 200, body

"""A mock of an API, which refuses requests for another host."""

import json
import ssl
import threading
from collections.abc import Callable, Iterable
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field
from email.message import Message
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


@dataclass(frozen=True)
class Request:
    method: str
    # Path and query, as they were sent.
    target: str
    headers: Message
    body: bytes


@dataclass(frozen=True)
class Response:
    """Each piece of the body is sent as a chunk, as soon as the iterable yields it."""

    status: int
    pieces: Iterable[bytes] = ()
    headers: dict[str, str] = field(default_factory=dict)


Api = Callable[[Request], Response]


def json_response(status: int, body: object, headers: dict[str, str] | None = None) -> Response:
    return Response(
        status, [json.dumps(body).encode()], {"Content-Type": "application/json", **(headers or {})}
    )


def unavailable(_: Request) -> Response:
    return json_response(503, {"error": {"type": "api_error", "message": "The upstream is down."}})


class Upstream:
    """Serves `api`, which a check can replace, until `owner` closes.

    Its name is `localhost`, so a `Host` of the proxy differs from it in more than the port.
    """

    def __init__(self, owner: ExitStack, api: Api, tls: ssl.SSLContext | None) -> None:
        self.api = api
        self.requests: list[Request] = []
        server = owner.enter_context(ThreadingHTTPServer(("127.0.0.1", 0), self._handler()))
        if tls:
            server.socket = tls.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
        self.host = f"localhost:{server.server_port}"
        self.url = f"{'https' if tls else 'http'}://{self.host}"
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        owner.callback(server.shutdown)

    def _answer(self, request: Request) -> Response:
        self.requests.append(request)
        if request.headers.get_all("Host") != [self.host] or not request.target.startswith("/"):
            return json_response(421, {"error": {"message": "The request is for another host."}})
        return self.api(request)

    def _handler(self) -> type[BaseHTTPRequestHandler]:
        answer = self._answer

        class Handler(BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"
            disable_nagle_algorithm = True

            def handle(self) -> None:
                with suppress(ConnectionError, ssl.SSLError):
                    super().handle()

            def do_GET(self) -> None:
                # Like S3, the mock takes no body of an unknown length.
                assert "Transfer-Encoding" not in self.headers
                body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
                response = answer(Request(self.command, self.requestline.split()[1], self.headers, body))
                self.send_response(response.status)
                for name, value in {**response.headers, "Transfer-Encoding": "chunked"}.items():
                    self.send_header(name, value)
                self.end_headers()
                if self.command == "HEAD":
                    return
                for piece in response.pieces:
                    self.wfile.write(b"%x\r\n%s\r\n" % (len(piece), piece))
                self.wfile.write(b"0\r\n\r\n")

            do_HEAD = do_POST = do_PUT = do_GET

            def log_message(self, *_: object, **__: object) -> None:
                pass

        return Handler

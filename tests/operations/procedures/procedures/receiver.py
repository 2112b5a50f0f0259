"""A receiver of a webhook, which keeps the open incidents as docs/operate/webhooks.md says."""

import json
import threading
from contextlib import ExitStack
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from conformance.ports import HOST

_MAX_BYTES = 20_000


class Receiver:
    """Listens on loopback until `owner` closes."""

    def __init__(self, owner: ExitStack) -> None:
        self._lock = threading.Lock()
        self._bodies: dict[str, bytes] = {}
        self._incidents: dict[str, int] = {}
        self._reused_ids: list[str] = []
        receive = self._receive

        class Handler(BaseHTTPRequestHandler):
            def do_POST(self) -> None:
                length = int(self.headers["Content-Length"])
                body = self.rfile.read(length)
                if len(body) == length:  # Else the node was killed.
                    self.send_response(receive(self.headers["webhook-id"], body))
                    self.end_headers()

            def log_message(self, *_: object) -> None:
                pass

        server = owner.enter_context(ThreadingHTTPServer((HOST, 0), Handler))
        self.url = f"http://{HOST}:{server.server_port}/"
        thread = threading.Thread(target=server.serve_forever)
        thread.start()
        owner.callback(thread.join)
        owner.callback(server.shutdown)

    def incidents(self) -> dict[str, int]:
        """The id of each open incident, by its circuit."""
        with self._lock:
            assert not self._reused_ids, f"messages with different bodies have the ids {self._reused_ids}"
            return dict(self._incidents)

    def _receive(self, message_id: str, body: bytes) -> int:
        if len(body) > _MAX_BYTES:
            return 413
        with self._lock:
            if message_id in self._bodies:
                if self._bodies[message_id] != body:
                    self._reused_ids.append(message_id)
                return 204
            self._bodies[message_id] = body
            data = json.loads(body)["data"]
            if data.get("notice"):
                self._incidents.clear()
            for change in data["changes"]:
                if change["type"] == "incident_started":
                    self._incidents[change["name"]["identifier"]] = change["incident"]["id"]
                elif change["type"] == "incident_ended":
                    self._incidents.pop(change["name"]["identifier"], None)
        return 204

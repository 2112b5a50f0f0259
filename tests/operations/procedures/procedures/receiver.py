"""Receivers of webhooks, which treat their messages as docs/operate/alerts.md says."""

import json
import threading
from collections.abc import Callable
from contextlib import ExitStack
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from conformance.ports import HOST

_MAX_BYTES = 20_000


def _listen(owner: ExitStack, receive: Callable[[str, bytes], int]) -> str:
    """Serves on loopback until `owner` closes, and returns the URL.

    `receive` gets the id and the body of each message, and returns the status.
    """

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
    thread = threading.Thread(target=server.serve_forever)
    thread.start()
    owner.callback(thread.join)
    owner.callback(server.shutdown)
    return f"http://{HOST}:{server.server_port}/"


class Receiver:
    """Keeps the open incidents of a webhook with the format `json`."""

    def __init__(self, owner: ExitStack) -> None:
        self._lock = threading.Lock()
        self._bodies: dict[str, bytes] = {}
        self._incidents: dict[str, int] = {}
        self._reused_ids: list[str] = []
        self.url = _listen(owner, self._receive)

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


class Pager:
    """Keeps the alerts of a webhook with the format `pagerduty`."""

    def __init__(self, owner: ExitStack) -> None:
        self._lock = threading.Lock()
        self._actions: dict[str, list[str]] = {}
        self._circuits: dict[str, str] = {}
        self.url = _listen(owner, self._receive)

    def alerts(self) -> list[tuple[str, ...]]:
        """For each key, its circuit and its actions, sorted. A repeated action counts once."""
        with self._lock:
            return sorted((self._circuits.get(key, key), *actions) for key, actions in self._actions.items())

    def _receive(self, _id: str, body: bytes) -> int:
        event = json.loads(body)
        key, action = event["dedup_key"], event["event_action"]
        with self._lock:
            if action == "trigger":
                self._circuits[key] = event["payload"]["source"]
            actions = self._actions.setdefault(key, [])
            if actions[-1:] != [action]:
                actions.append(action)
        return 202

"""A NATS server with JetStream, and the few requests that the cases make."""

import json
import os
import socket
import threading
from base64 import b64decode
from contextlib import ExitStack
from pathlib import Path

from conformance.expect import Json, until
from conformance.ports import HOST, reserve

from .broker import LEASE, PATIENCE, Options, start


class JetStream:
    name = "jetstream"

    def __init__(self, owner: ExitStack, folder: Path) -> None:
        self._port, config = reserve(owner), folder / "nats.conf"
        # This client reads only while it waits for an answer, so it would miss pings.
        config.write_text('ping_interval: "24h"\n')
        command = [
            "nats-server",
            "-c",
            str(config),
            "-js",
            "-sd",
            str(folder),
            "-a",
            HOST,
            "-p",
            str(self._port),
        ]
        start(owner, command, log := folder / "nats.log", os.environ)
        until(log.read_text, {"$has": "Server is ready"}, PATIENCE)
        self._socket = owner.enter_context(socket.create_connection((HOST, self._port), PATIENCE))
        self._lines, self._lock = owner.enter_context(self._socket.makefile("rb")), threading.Lock()
        self._socket.sendall(b'CONNECT {"verbose": false, "headers": true}\r\nSUB answers 1\r\n')

    def command(self, queue: str, url: str, options: Options) -> list[str]:
        return [
            f"{os.environ['QUEUE_PROGRAMS']}/jetstream{'' if options.guarded else '-unguarded'}",
            *(f"-broker=nats://{HOST}:{self._port}", f"-queue={queue}", f"-url={url}", f"-lease={LEASE}s"),
            *(f"-workers={options.workers}", f"-timeout={options.timeout}s"),
            *([f"-delays={','.join(f'{delay}s' for delay in options.delays)}"] if options.delays else []),
        ]

    def consumers(self, queue: str) -> int:
        return int(self._consumer(queue).get("num_waiting", 0))

    def publish(self, queue: str, body: str) -> None:
        # A dead letter must keep only the last header, because it goes to another stream.
        headers = f"Nats-Expected-Stream: {queue}\r\nNats-Msg-Id: {body}\r\nTrace: 1\r\n"
        answer = self._request(queue, body, headers)
        assert "error" not in answer, answer

    def dead_letters(self, queue: str) -> list[str]:
        numbers = range(1, self._size(f"dead-{queue}") + 1)
        stored = [self._request(f"$JS.API.STREAM.MSG.GET.dead-{queue}", f'{{"seq": {n}}}') for n in numbers]
        return [b64decode(entry["message"]["data"]).decode() for entry in stored]

    def headers_of_dead_letter(self, queue: str) -> list[str]:
        stored = self._request(f"$JS.API.STREAM.MSG.GET.dead-{queue}", '{"seq": 1}')
        return b64decode(stored["message"]["hdrs"]).decode().strip().splitlines()[1:]

    def limit_dead_letters(self, queue: str, size: int) -> None:
        """Their stream refuses what exceeds so many bytes. -1 is no limit."""
        config = self._request(f"$JS.API.STREAM.INFO.dead-{queue}")["config"]
        config |= {"max_bytes": size, "discard": "new"}
        answer = self._request(f"$JS.API.STREAM.UPDATE.dead-{queue}", json.dumps(config))
        assert "error" not in answer, answer

    def left(self, queue: str) -> int:
        return self._size(queue)

    def check_deliveries(self, queue: str, calls: int, handed_over: int) -> None:
        deliveries = self._consumer(queue)["delivered"]["consumer_seq"]
        assert deliveries <= calls + handed_over, f"{deliveries} deliveries for {calls} calls"

    def _consumer(self, queue: str) -> Json:
        return self._request(f"$JS.API.CONSUMER.INFO.{queue}.workers")

    def _size(self, stream: str) -> int:
        return int(self._request(f"$JS.API.STREAM.INFO.{stream}")["state"]["messages"])

    def _request(self, subject: str, body: str = "", headers: str = "") -> Json:
        head = f"NATS/1.0\r\n{headers}\r\n"
        request = f"HPUB {subject} answers {len(head)} {len(head + body)}\r\n{head}{body}\r\n"
        with self._lock:
            self._socket.sendall(request.encode())
            while not (line := self._lines.readline()).startswith(b"MSG "):
                assert line.startswith((b"INFO", b"PING")), f"NATS says {line!r}"
            answer: Json = json.loads(self._lines.read(int(line.split()[-1]) + 2))
        return answer

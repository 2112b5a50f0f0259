"""The calls that get each answer of a database."""

import select
import socket
import threading
from contextlib import ExitStack, suppress
from socketserver import BaseRequestHandler, ThreadingTCPServer

from conformance.expect import Json
from conformance.ports import HOST, reserve

from .database_servers import PASSWORD, start_postgres, start_redis

# Each key and value of a Redis command has this word.
PRIVATE = "confidential"
_KEY, _VALUE = f"{PRIVATE}:key", f"{PRIVATE} value"
_SCHEMA = f"""
    CREATE TABLE items (id integer PRIMARY KEY, parent integer REFERENCES items);
    INSERT INTO items VALUES (1);
    GRANT ALL ON items TO PUBLIC;
    CREATE USER shop PASSWORD '{PASSWORD}';
    CREATE USER crowded PASSWORD '{PASSWORD}' CONNECTION LIMIT 0;
    CREATE USER hurried PASSWORD '{PASSWORD}';
    ALTER USER hurried SET statement_timeout = 400;
    CREATE USER reader PASSWORD '{PASSWORD}';
    ALTER USER reader SET default_transaction_read_only = on;
"""


class Databases:
    """Starts each database at its first use."""

    def __init__(self, owner: ExitStack) -> None:
        self._owner = owner
        self._calls: dict[str, dict[str, Json]] = {}

    def calls(self, api: str) -> dict[str, Json]:
        """The fields of the driver's `call` for each answer."""
        if api not in self._calls:
            self._calls[api] = {"postgres": _postgres, "redis": _redis}[api](self._owner)
        return self._calls[api]


def _postgres(owner: ExitStack) -> dict[str, Json]:
    server = start_postgres(owner, _SCHEMA)

    def call(statement: str, user: str = "shop", password: str = PASSWORD, port: int = server) -> Json:
        return {"url": f"postgres://{user}:{password}@{HOST}:{port}/postgres", "statement": statement}

    read = "SELECT id FROM items WHERE id = 1"
    return {
        "ok": call(read),
        "not_found": call("SELECT id FROM items WHERE id = 2"),
        "duplicate": call("INSERT INTO items VALUES (1) RETURNING id"),
        "foreign_key": call("INSERT INTO items VALUES (2, 3) RETURNING id"),
        "invalid": call("SELECT id FROM items WHERE id = 'one'"),
        "timeout": call("SELECT 1 AS id FROM pg_sleep(60)", user="hurried"),
        "lost": call("SELECT 1 AS id FROM pg_terminate_backend(pg_backend_pid()), pg_sleep(1)"),
        "refused": call(read, port=reserve(owner)),
        "wrong_password": call(read, password="wrong"),
        "no_table": call("SELECT id FROM orders"),
        "full": call(read, user="crowded"),
        "read_only": call("INSERT INTO items VALUES (2) RETURNING id", user="reader"),
    }


def _redis(owner: ExitStack) -> dict[str, Json]:
    def start(*flags: str) -> int:
        return start_redis(owner, "--requirepass", PASSWORD, *flags)

    server, closed = start(), reserve(owner)
    with socket.create_connection((HOST, server)) as connection, connection.makefile("rb") as replies:
        connection.sendall(f'AUTH {PASSWORD}\r\nSET {_KEY} "{_VALUE}"\r\nQUIT\r\n'.encode())
        assert replies.read() == 3 * b"+OK\r\n"

    def call(*command: str, password: str = PASSWORD, port: int = server) -> Json:
        return {"url": f"redis://:{password}@{HOST}:{port}", "command": command}

    write = ("SET", _KEY, _VALUE)
    return {
        "ok": call("GET", _KEY),
        "not_found": call("GET", f"{_KEY}:missing"),
        "invalid": call("LPUSH", _KEY, _VALUE),
        "lost": call(*write, port=_start_dropping_proxy(owner, server)),
        "refused": call(*write, port=closed),
        "wrong_password": call(*write, password="wrong"),
        "no_command": call("STORE", _KEY, _VALUE),
        "full": call(*write, port=start("--maxmemory", "1")),
        "read_only": call(*write, port=start("--replicaof", HOST, str(closed))),
    }


def _start_dropping_proxy(owner: ExitStack, server: int) -> int:
    """Returns the port of a proxy that passes the handshake, and closes at the first key."""

    class Handler(BaseRequestHandler):
        def handle(self) -> None:
            with suppress(ConnectionError), socket.create_connection((HOST, server)) as upstream:
                peers = {self.request: upstream, upstream: self.request}
                while True:
                    source = select.select(list(peers), [], [])[0][0]
                    if not (data := source.recv(65536)) or _KEY.encode() in data:
                        return
                    peers[source].sendall(data)

    proxy = owner.enter_context(ThreadingTCPServer((HOST, 0), Handler))
    proxy.daemon_threads = True
    threading.Thread(target=proxy.serve_forever, args=(0.05,)).start()
    owner.callback(proxy.shutdown)
    return proxy.server_address[1]

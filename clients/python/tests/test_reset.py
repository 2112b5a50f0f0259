"""A node that resets a connection before its handshake."""

import gc
import socket
import ssl
import struct
import time

import pytest

from brama import Client, ClusterError
from brama._settings import Settings
from brama._transport import connection
from brama._transport.tls import read_tls


def test_a_reset_before_the_handshake_leaves_no_socket_open(monkeypatch: pytest.MonkeyPatch) -> None:
    def reset_meanwhile(settings: Settings) -> ssl.SSLContext:
        accepted, _ = node.accept()
        accepted.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        accepted.close()
        time.sleep(0.05)
        return read_tls(settings)

    monkeypatch.setattr(connection, "read_tls", reset_meanwhile)
    with socket.create_server(("127.0.0.1", 0)) as node:
        node.settimeout(5)
        endpoint = f"https://127.0.0.1:{node.getsockname()[1]}"
        with Client(endpoint, timeout=0.5, stream=False) as client, pytest.raises(ClusterError):
            client.circuit("reset").status()
    gc.collect()  # The suite fails for the warning about an unclosed socket.

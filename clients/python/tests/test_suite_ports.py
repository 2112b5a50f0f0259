"""The ports that the conformance suite reserves."""

import socket
from contextlib import ExitStack
from typing import Any

import pytest

from conformance.ports import HOST, reserve


def test_a_port_is_free_although_a_child_has_inherited_all_sockets(monkeypatch: pytest.MonkeyPatch) -> None:
    bind = socket.socket.bind

    def bind_and_copy(original: socket.socket, address: Any) -> None:
        bind(original, address)
        owner.enter_context(original.dup())

    with ExitStack() as owner:
        with monkeypatch.context() as patch:
            patch.setattr(socket.socket, "bind", bind_and_copy)
            port = reserve(owner)
        with socket.create_server((HOST, port)) as server:
            assert server.getsockname() == (HOST, port)

"""Ports on loopback that stay free while nothing listens. tests/harness reserves them alike."""

import random
import socket
from collections.abc import Sequence
from contextlib import ExitStack, suppress

HOST = "127.0.0.1"


def reserve(owner: ExitStack, offsets: Sequence[int] = (0,)) -> int:
    """A port from which all `offsets` are free. UDP sockets mark them until `owner` closes."""
    for _ in range(1000):
        # Below the ports of `brama dev --free-ports`, which knows nothing of the marks.
        first = random.randrange(7_500, 9_980)
        with suppress(OSError), ExitStack() as marks:
            for offset in offsets:
                marks.enter_context(socket.socket(type=socket.SOCK_DGRAM)).bind((HOST, first + offset))
                with socket.socket() as trial:
                    # A process that another thread starts has a copy of this socket until its
                    # `exec`. With this option and no `listen`, that copy blocks no server.
                    trial.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
                    trial.bind((HOST, first + offset))
            owner.enter_context(marks.pop_all())
            return first
    raise OSError("there is no free port")

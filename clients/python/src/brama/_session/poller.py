"""The feed that needs no stream: "Without a stream" in docs/internals/protocol.md."""

from math import inf

from .._errors import ClusterError
from .._transport.connection import Connection
from .feed import POLL_SECONDS, Feed


class Poller(Feed):
    """Asks for the views once a second."""

    def step(self, connection: Connection) -> None:
        with self._shared.lock:
            asked_at = self._shared.wake_time()
            circuits = [gate.wanted() for gate in self.gates]
        for wanted in circuits:
            wanted.pop("register", None)  # Otherwise the cluster could remove no idle circuit.
        try:
            self._link.sync(connection, {"circuits": circuits})
        except ClusterError as error:
            with self._shared.lock:
                self._on_loss(asked_at)
            self.log_state(error)
            self._link.fail_over(connection, error)
            return
        with self._shared.lock:
            self._set_offline_at(inf)
        self.log_state(None)
        connection.pause(POLL_SECONDS)

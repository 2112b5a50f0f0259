"""Replicas of a service. They call one dependency through all procedures, without a restart."""

import threading
from collections.abc import Sequence
from contextlib import ExitStack, suppress
from pathlib import Path

import brama

DEPENDENCY = "dependency"
_POLICY = brama.Policy(max_attempts=3, expiry=0.3, probe_timeout=2)


class Service:
    """Makes calls until `owner` closes."""

    def __init__(self, owner: ExitStack, endpoints: Sequence[str], ca: Path, token: Path) -> None:
        self.is_dependency_down = False
        self._stopped = threading.Event()
        self._clients = [brama.Client(list(endpoints), ca=str(ca), token_file=str(token)) for _ in range(2)]
        for client in self._clients:
            owner.callback(client.close, timeout=1)
            thread = threading.Thread(target=self._work, args=(client,))
            thread.start()
            owner.callback(thread.join)
        owner.callback(self._stopped.set)

    def states(self, circuit: str) -> set[str]:
        """The states of the circuit that the replicas obey."""
        return {client.circuit(circuit).state for client in self._clients}

    def _work(self, client: brama.Client) -> None:
        circuit = client.circuit(DEPENDENCY, _POLICY)
        while not self._stopped.wait(0.05):
            with suppress(brama.Rejected, ConnectionError), circuit.guard():
                if self.is_dependency_down:
                    raise ConnectionError("the dependency is down")

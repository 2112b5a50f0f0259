"""A library in the drivers of its language."""

import uuid
from collections.abc import Sequence
from contextlib import ExitStack
from dataclasses import dataclass

from conformance.cluster import Cluster
from conformance.driver import Driver
from conformance.expect import Json

from .apis import APIS, Answer

_PATIENT_MS, _HANG_MS = 30_000, 400
# A driver also sets what its libraries read from no variable.
_ISOLATION = {"AWS_EC2_METADATA_DISABLED": "true", "NO_PROXY": "*", "no_proxy": "*"}


@dataclass(frozen=True)
class Library:
    language: str
    name: str
    api: str
    streams: bool
    cluster: Cluster

    @property
    def is_database(self) -> bool:
        return self.api not in APIS

    @property
    def answers(self) -> dict[str, Answer]:
        """The HTTP responses that the library can read."""
        known = APIS[self.api].items()
        return {name: answer for name, answer in known if self.streams or not name.startswith("stream")}

    def start_driver(self, owner: ExitStack) -> Driver:
        return start_driver(owner, self.language, self.cluster)

    def new_circuit(self, drivers: Sequence[Driver]) -> str:
        circuit = f"{self.language}-{uuid.uuid4().hex[:8]}"
        for driver in drivers:
            assert (reply := driver.ask("register", circuit=circuit)) == {}, reply
        return circuit

    def call(self, driver: Driver, circuit: str, url: str, answer: str, **more: object) -> str:
        """Makes a call that suits this answer. Returns `ok`, `error` or `rejected`."""
        timeout_ms, stream = _HANG_MS if answer == "hang" else _PATIENT_MS, answer.startswith("stream")
        reply = driver.ask(
            "call", circuit=circuit, library=self.name, url=url, timeout_ms=timeout_ms, stream=stream, **more
        )
        assert "result" in reply, reply
        return str(reply["result"])

    def status(self, circuit: str) -> Json:
        return dict(self.cluster.request("GET", f"/v1/circuits/{circuit}")["circuit"])


def start_driver(owner: ExitStack, language: str, cluster: Cluster) -> Driver:
    """Returns when the program has loaded its libraries."""
    driver = Driver(
        owner, [f"tests/integrations/sdks/{language}/driver", "start"], cluster.environment | _ISOLATION
    )
    driver.ask("libraries")
    return driver


def libraries(language: str, driver: Driver, cluster: Cluster) -> list[Library]:
    listed = driver.ask("libraries")
    streams = listed["streams"] or ()
    return [
        Library(language, name, api, name in streams, cluster) for name, api in sorted(listed["apis"].items())
    ]

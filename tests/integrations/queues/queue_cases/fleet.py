"""One queue with its circuit, its dependency, its producer and four consumers."""

import signal
import subprocess
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from typing import Any

import brama
from conformance.cluster import Cluster, clean_environment
from conformance.expect import Json, matches

from .broker import PATIENCE, Broker, Options, start
from .dependency import Dependency

CONSUMERS = ("a", "b", "c", "d")
# Messages a second.
_RATE = 6


class Fleet:
    """All of it ends with `owner`."""

    def __init__(self, owner: ExitStack, cluster: Cluster, broker: Broker, name: str) -> None:
        self.name = f"{broker.name}-{name}"
        self.sent: list[str] = []
        # The seconds since the start, with a line about the circuit or the case.
        self.timeline: list[tuple[float, str]] = []
        self.broker, self._owner, self._cluster = broker, owner, cluster
        self._consumers: list[subprocess.Popen[bytes]] = []
        self._log = cluster.folder / f"{self.name}.log"
        self._began, self._handed_over = time.monotonic(), 0

    def twin(self, name: str) -> Fleet:
        return Fleet(self._owner, self._cluster, self.broker, name)

    def start(self, policy: Json, options: Options) -> Dependency:
        """Returns when each consumer has finished a message."""
        # RabbitMQ 3.10 disconnects a consumer of a queue that another one is still creating.
        self.start_one(options, policy)
        self._start_consumers(CONSUMERS[1:])
        self.until(lambda: self.broker.consumers(self.name), {"$min": len(CONSUMERS)})
        with self.traffic():
            self.until(lambda: len(self.dependency.finished()), {"$min": 30})
            self.all_work_after(self._began)
        return self.dependency

    def start_one(self, options: Options, policy: Json | None = None, paused: bool = False) -> Dependency:
        """Returns when the first consumer waits for a message."""
        self.dependency, self._options = Dependency(self._owner, options.timeout), options
        # These are an operator's values, so they win over the policy in the program.
        circuit = {"name": {"identifier": self.name}, "policy": policy or {}}
        answer = self._cluster.request("POST", "/v1/circuits", circuit)
        assert "error" not in answer, answer
        if paused:
            self.circuit("/mode", {"mode": "forced_open"})
        self._start_consumers(CONSUMERS[:1])
        self.until(lambda: self.broker.consumers(self.name), {"$min": 1})
        return self.dependency

    def _start_consumers(self, names: Sequence[str] = CONSUMERS) -> None:
        environment = clean_environment() | self._cluster.environment
        for consumer in names:
            command = self.broker.command(self.name, f"{self.dependency.url}/{consumer}", self._options)
            self._consumers.append(start(self._owner, command, self._log, environment))

    def _stop_consumers(self) -> None:
        self._check_members()
        for process in self._consumers:
            process.terminate()
        codes = [process.wait(PATIENCE) for process in self._consumers]
        assert not any(codes), f"the consumers end with {codes}:\n{self._log.read_text()[-2000:]}"
        self._consumers.clear()

    def restart(self) -> None:
        self._stop_consumers()
        self._handed_over += len(CONSUMERS) * self._options.workers
        self._start_consumers()

    @contextmanager
    def frozen(self) -> Iterator[None]:
        """Stops the consumers, and lets the broker answer what they have already sent."""
        for process in self._consumers:
            process.send_signal(signal.SIGSTOP)
        try:
            time.sleep(1)
            yield
        finally:
            for process in self._consumers:
                process.send_signal(signal.SIGCONT)

    def await_crash(self) -> str:
        """Waits until the only consumer ends with an error. Returns its output."""
        assert self._consumers.pop().wait(PATIENCE) != 0
        return self._log.read_text()

    def _check_members(self) -> None:
        """A consumer ends when it loses its connection or its channel."""
        has_left = any(process.poll() is not None for process in self._consumers)
        assert not has_left, f"a consumer has ended:\n{self._log.read_text()[-2000:]}"

    def publish(self, count: int = 1, kind: str = "order") -> None:
        for _ in range(count):
            self.sent.append(body := f"{kind}-{len(self.sent)}")
            self.broker.publish(self.name, body)

    @contextmanager
    def traffic(self) -> Iterator[None]:
        """Publishes messages at a steady rate during the block."""
        ended = threading.Event()

        def produce() -> None:
            while not ended.wait(1 / _RATE):
                self.publish()

        (producer := threading.Thread(target=produce, daemon=True)).start()
        try:
            yield
        finally:
            ended.set()
            producer.join()

    def circuit(self, action: str = "", body: Json | None = None) -> Json:
        answer = self._cluster.request("POST" if action else "GET", f"/v1/circuits/{self.name}{action}", body)
        assert "error" not in answer, answer
        circuit: Json = answer["circuit"]
        return circuit

    def state_changes(self) -> list[str]:
        """A list that gets the type of each further change."""
        endpoints, changes = self._cluster.environment["BRAMA_ENDPOINTS"], list[str]()
        client = self._owner.enter_context(brama.Client(endpoints, timeout=60))
        client.subscribe(lambda event: changes.append(event.type), client.circuit(self.name))
        return changes

    def rejected(self) -> int:
        return int(self.circuit()["totals"].get("rejected", 0))

    def dead_letters(self) -> list[str]:
        return sorted(self.broker.dead_letters(self.name))

    def note(self, text: str) -> None:
        self.timeline.append((time.monotonic() - self._began, text))

    def until(self, read: Callable[[], Any], expected: Any = True, patience: float = PATIENCE) -> None:
        """Waits for a condition. Meanwhile it watches the consumers, and notes the circuit."""
        deadline = time.monotonic() + patience
        while not matches(found := read(), expected):
            assert time.monotonic() < deadline, f"expected {expected}, found {found}"
            self._check_members()
            time.sleep(0.5)
            if not self.timeline or time.monotonic() - self._began - self.timeline[-1][0] >= 2:
                circuit = self.circuit()
                self.note(
                    str([circuit.get(key) for key in ("state", "condition", "totals", "shedding", "limit")])
                )

    def sleep(self, seconds: float) -> None:
        self.until(time.monotonic, {"$min": time.monotonic() + seconds}, seconds + PATIENCE)

    def all_work_after(self, since: float) -> float:
        """Waits until each consumer has had a success. Returns the seconds that the last took."""

        def firsts() -> dict[str, float]:
            calls = self.dependency.calls[::-1]
            return {call.consumer: call.ended for call in calls if call.succeeded and call.ended > since}

        self.until(lambda: len(firsts()), len(CONSUMERS))
        return max(firsts().values()) - since

    def unfinished(self) -> int:
        return len(set(self.sent) - self.dependency.finished() - set(self.dead_letters()))

    def finish(self, patience: float = PATIENCE) -> None:
        """Asserts that each message is finished, and that only poison is in the dead letters."""
        poison = sorted(body for body in self.sent if body.startswith("poison"))
        self.until(self.unfinished, 0, patience)
        self._stop_consumers()
        assert self.dead_letters() == poison, f"the dead letters are {self.dead_letters()}"
        self.until(lambda: self.broker.left(self.name), 0)
        self.broker.check_deliveries(self.name, len(self.dependency.calls), self._handed_over)

    def failures(self) -> Counter[str]:
        """The failed calls of each message."""
        return Counter(call.body for call in self.dependency.calls[:] if not call.succeeded)

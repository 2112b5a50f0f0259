"""The driver of this client. tests/conformance/README.md specifies its commands."""

import json
import os
import sys
from contextlib import suppress
from typing import Any

import brama

Json = dict[str, Any]


def work(letter: str, error: str) -> None:
    if letter == "f":
        raise OSError(error)


class Driver:
    def __init__(self) -> None:
        self._calls: dict[str, brama.Call] = {}
        self._events: list[str] = []
        self._declared: set[str] = set()

    def _circuit(self, name: Json, policy: brama.Policy | None = None) -> brama.Circuit:
        return self._client.circuit(name["identifier"], policy, scope=name.get("scope"))

    def features(self) -> Json:
        return {"features": ["http", "standalone", "never_fails", "ages_outcomes", "fork"]}

    def create(self, **settings: Any) -> None:
        for key in [key for key in settings if key.endswith("_ms")]:
            settings[key.removesuffix("_ms")] = settings.pop(key) / 1000
        self._client: brama.Client = brama.Client(timeout=30, **settings)

    def register(self, name: Json, policy: Json) -> None:
        expiry = policy.get("expiry_ms", 0) / 1000 or None
        circuit = self._circuit(name, brama.Policy(max_attempts=policy.get("max_attempts"), expiry=expiry))
        # The first time, this is left to the first call, as in most programs.
        if repr(circuit) in self._declared:
            circuit.register()
        self._declared.add(repr(circuit))

    def calls(self, name: Json, outcomes: str, error: str = "") -> Json:
        guarded = self._circuit(name).with_fallback(lambda *_: rejections.append(1))(work)
        rejections: list[int] = []
        for letter in outcomes:
            with suppress(OSError):
                guarded(letter, error)
        return {"admitted": len(outcomes) - len(rejections), "rejected": len(rejections)}

    def begin(self, name: Json, call: str) -> Json:
        try:
            self._calls[call] = self._circuit(name).guard().__enter__()
        except brama.Rejected as rejected:
            ms = rejected.retry_after and rejected.retry_after * 1000
            return {"admitted": False, "reason": rejected.reason, "retry_after_ms": ms}
        return {"admitted": True}

    def end(self, call: str, outcome: str, reason: str = "", retry_after_ms: int = 0, **rest: str) -> None:
        block = self._calls.pop(call)
        if outcome == "failure":
            block.fail(reason, error_class=rest.get("class", ""), retry_after=retry_after_ms / 1000)
        elif outcome == "ignored":
            block.ignore()
        block.__exit__(None, KeyboardInterrupt() if outcome == "cancelled" else None, None)

    def flush(self) -> Json:
        return {} if self._client.flush() else {"error": "not all outcomes are acknowledged"}

    def status(self, name: Json) -> Json:
        status = self._circuit(name).status()
        return {"state": status.state, "failure_count": status.failure_count}

    def subscribe(self, name: Json) -> None:
        self._client.subscribe(lambda event: self._events.append(event.type), self._circuit(name))

    def events(self) -> Json:
        return {"events": self._events}

    def fork(self, **fields: Any) -> Json:
        reader, writer = os.pipe()
        if (child := os.fork()) == 0:
            os.write(writer, json.dumps(self.calls(**fields)).encode())
            sys.exit(not self._client.close())
        os.close(writer)
        with open(reader) as answer:
            return {"error": "the child has failed"} if os.waitpid(child, 0)[1] else dict(json.load(answer))

    def close(self, timeout_ms: int) -> None:
        self._client.close(timeout_ms / 1000)


def main() -> None:
    driver = Driver()
    for line in sys.stdin:
        command = json.loads(line)
        try:
            answer = getattr(driver, command.pop("op"))(**command)
        except brama.BramaError as error:
            answer = {"error": str(error)}
        print(json.dumps(answer or {}), flush=True)


if __name__ == "__main__":
    main()

"""The driver of this client. tests/conformance/README.md specifies its commands."""

import json
import math
import os
import sys
import time
from collections import Counter
from contextlib import suppress
from contextvars import Context
from dataclasses import asdict
from http.client import HTTPResponse
from io import BytesIO
from types import SimpleNamespace
from typing import Any

import brama
from brama._api.responses import end_with_result

Json = dict[str, Any]


def in_seconds(fields: Json) -> Json:
    return {key.removesuffix("_ms"): v / 1000 if key.endswith("_ms") else v for key, v in fields.items()}


class Cancelled(BaseException):
    """As that of asyncio or trio."""


class StatusError(Exception):
    def __init__(self, status: int) -> None:
        self.status_code = status


def response_with(status: int) -> HTTPResponse:
    socket: Any = SimpleNamespace(makefile=lambda _: BytesIO(b"HTTP/1.1 %d X\r\n\r\n" % status))
    (response := HTTPResponse(socket)).begin()
    return response


class Calls:
    """The guarded calls of one command."""

    def __init__(self, circuit: brama.Circuit, error: str = "", takes: float = 0) -> None:
        self.counts: Json = {"admitted": 0, "rejected": 0}
        self._circuit, self._error, self._takes = circuit, error, takes
        self.make = circuit.with_fallback(self._rejected)(self._work)
        self.make_async = circuit.with_fallback(self._rejected)(self._work_async)

    def _rejected(self, rejected: brama.Rejected, *_: object) -> None:
        self.counts["rejected"] += 1
        self.counts["message"] = str(rejected)
        raise OSError("rejected")

    def _work(self, letter: str, nested: bool) -> None:
        self.counts["admitted"] += 1
        if nested:
            self.make(letter, False)
        elif self._takes:
            time.sleep(self._takes)
        if letter == "f":
            raise OSError(self._error)

    async def _work_async(self, letter: str, nested: bool) -> None:
        self.counts["admitted"] += 1
        await (self.make_async(letter, False) if nested else sys.modules["asyncio"].sleep(self._takes))
        if letter == "f":
            raise OSError(self._error)


class Driver:
    def __init__(self) -> None:
        self._calls: dict[str, brama.Call] = {}
        self._events: list[str] = []
        self._outcomes = Counter(success=0, failure=0, ignored=0, rejected=0)
        self._connectivity: list[bool] = []

    def _circuit(self, name: Json, policy: brama.Policy | None = None, **options: Any) -> brama.Circuit:
        return self._client.circuit(name["identifier"], policy, scope=name.get("scope"), **options)

    def features(self) -> Json:
        features = ["http", "standalone", "never_fails", "ages_outcomes", "fork", "causes", "inside"]
        return {"features": [*features, "fan_out"]}

    def create(self, **settings: Any) -> None:
        os.environ.setdefault("BRAMA_REASONS", "text")  # The scenarios look for the text of `error`.
        self._acquire_timeout: float = settings.get("acquire_timeout_ms", 1000) / 1000
        self._client: brama.Client = brama.Client(
            timeout=30,
            on_call=lambda _circuit, outcome, _duration: self._outcomes.update([outcome]),
            on_connectivity=self._connectivity.append,
            **in_seconds(settings),
        )

    def register(self, name: Json, policy: Json, follow_deployment: bool | None = None) -> None:
        circuit = self._circuit(name, brama.Policy(**in_seconds(policy)), follow_deployment=follow_deployment)
        if follow_deployment:
            return None  # As in most programs, the first call registers it.
        deadline = time.monotonic() + min(self._acquire_timeout, 10)
        while time.monotonic() < deadline:
            try:
                return circuit.register(timeout=min(self._acquire_timeout, 2))
            except brama.ClusterError as error:
                if not error.temporary:
                    raise
                if error.reason == "NOT_CONNECTED":
                    break
        return None

    def calls(self, name: Json, outcomes: str, nested: bool = False, **fields: Any) -> Json:
        if fields.pop("inside", False):
            try:
                counts = self._circuit(name).call(self.calls, name, outcomes, nested, **fields)
            except brama.Rejected as rejected:
                return {"admitted": 0, "rejected": 1, "message": str(rejected)}
            return counts | {"admitted": counts["admitted"] + 1}
        fields = in_seconds(fields)
        timeout = fields.pop("timeout", None)
        calls = Calls(self._circuit(name, timeout=timeout), **fields)
        if timeout:
            import asyncio  # Most drivers start faster without it.
        for letter in outcomes:
            with suppress(OSError):
                asyncio.run(calls.make_async(letter, nested)) if timeout else calls.make(letter, nested)
        return calls.counts

    def fan_out(self, name: Json, count: int, takes_ms: int, timeout_ms: int) -> Json:
        import asyncio

        counts = {"admitted": 0, "succeeded": 0}

        @self._circuit(name, timeout=timeout_ms / 1000)
        async def call() -> None:
            counts["admitted"] += 1
            await asyncio.sleep(takes_ms / 1000)
            counts["succeeded"] += 1

        async def request() -> None:
            with suppress(ExceptionGroup):
                async with asyncio.TaskGroup() as group:
                    for _ in range(count):
                        group.create_task(call())

        asyncio.run(request())
        return counts

    def begin(self, name: Json, call: str) -> Json:
        try:
            # Later commands are not inside this call.
            self._calls[call] = Context().run(self._circuit(name).guard().__enter__)
        except brama.Rejected as rejected:
            ms = rejected.retry_after and rejected.retry_after * 1000
            return {
                "admitted": False,
                "reason": rejected.reason,
                "retry_after_ms": ms,
                "shedding_cause": rejected.shedding_cause,
            }
        return {"admitted": True}

    def item(self, call: str) -> None:
        self._calls[call].item()

    def ready_in(self, name: Json) -> Json:
        return {"ready_in_ms": math.ceil(self._circuit(name).ready_in() * 1000)}

    def wait_ready(self, name: Json, timeout_ms: int) -> Json:
        return {"ready": self._circuit(name).wait_ready(timeout_ms / 1000)}

    def health(self) -> Json:
        return asdict(self._client.health())

    def hooks(self) -> Json:
        return {**self._outcomes, "connectivity": self._connectivity}

    def end(self, call: str, outcome: str, status: int = 0, retry_after_ms: int = 0, **rest: str) -> None:
        block, error = self._calls.pop(call), None
        if outcome == "response":
            assert block._attempt
            end_with_result(block._attempt, response_with(status))
        elif outcome == "failure" and status:
            error = StatusError(status)
        elif outcome == "failure":
            seconds = retry_after_ms / 1000
            block.fail(rest.get("reason", ""), error_class=rest.get("class", ""), retry_after=seconds)
        elif outcome == "ignored":
            block.ignore()
        block.__exit__(None, Cancelled() if outcome == "cancelled" else error, None)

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

"""Runs examples/failover/node against two mock providers."""

import subprocess
from collections import Counter
from contextlib import ExitStack, closing
from dataclasses import replace
from functools import partial
from http.client import HTTPConnection, IncompleteRead

from conformance.cluster import Cluster, clean_environment
from conformance.expect import PATIENCE, until
from conformance.ports import HOST, reserve

from .apis import APIS, Answer
from .server import serving

_OPENAI, _ANTHROPIC = APIS["openai"], APIS["anthropic"]
_ERROR_BEFORE_TEXT = replace(_OPENAI["stream"], body=_OPENAI["stream_error"].body.split("\n\n", 1)[1])


class _Service:
    """The example's process, and its providers."""

    def __init__(self, owner: ExitStack, cluster: Cluster) -> None:
        self._answers: dict[str, Answer] = {}
        self._asked: Counter[str] = Counter()
        self._port = reserve(owner)
        variables = clean_environment() | cluster.environment | {"PORT": str(self._port)}
        for name in ("openai", "anthropic"):
            variables[f"{name.upper()}_BASE_URL"] = owner.enter_context(serving(partial(self._answer, name)))
            variables[f"{name.upper()}_API_KEY"] = "dummy"
        command = ["tests/integrations/sdks/typescript/driver", "example"]
        owner.callback(owner.enter_context(subprocess.Popen(command, env=variables)).kill)

    def _answer(self, provider: str) -> Answer:
        self._asked[provider] += 1
        return self._answers[provider]

    def ask(self, openai: Answer, anthropic: Answer = _ANTHROPIC["stream"]) -> tuple[str, list[str]]:
        """Returns what the user gets, and the providers that got a request."""
        self._answers = {"openai": openai, "anthropic": anthropic}
        self._asked.clear()
        with closing(HTTPConnection(HOST, self._port, timeout=PATIENCE)) as connection:
            try:
                connection.request("POST", "/", "Hi")
                response = connection.getresponse()
                text = response.read().decode()
                got = (
                    f"{response.headers['X-Provider']}: {text}" if response.status == 200 else response.status
                )
            except ConnectionRefusedError:
                got = "not started"
            except IncompleteRead, ConnectionResetError:
                got = "cut"
        return str(got), list(self._asked)


def check(cluster: Cluster) -> None:
    """Raises an `AssertionError` if the example answers wrongly."""
    both = ["openai", "anthropic"]
    cases = [
        (_OPENAI["stream"], ("openai: Hello", ["openai"])),
        (_OPENAI["invalid"], ("400", ["openai"])),
        (_OPENAI["stream_error"], ("cut", ["openai"])),
        (_OPENAI["stream"], ("openai: Hello", ["openai"])),
        (_ERROR_BEFORE_TEXT, ("anthropic: Hello", both)),
        (_OPENAI["hang"], ("anthropic: Hello", both)),
    ]
    with ExitStack() as owner:
        service = _Service(owner, cluster)
        until(lambda: service.ask(_OPENAI["stream"])[0], "openai: Hello")
        for answer, expected in cases:
            _expect(service.ask(answer), expected)
        # During an outage, each user gets an answer, and soon OpenAI is no longer asked.
        for _ in range(1000):
            got, asked = service.ask(_OPENAI["overloaded"])
            _expect(got, "anthropic: Hello")
            if asked != both:
                break
        _expect(asked, ["anthropic"])
        _expect(service.ask(_OPENAI["overloaded"], _ANTHROPIC["overloaded"])[0], "503")
    print("the example in Node.js fails over as expected", flush=True)


def _expect(observed: object, expected: object) -> None:
    assert observed == expected, f"expected {expected}, but got {observed}"

"""Checks examples/failover/python with the real SDKs. The variables must name a node."""

import asyncio
import os
import sys
from collections import deque
from dataclasses import replace
from importlib import import_module
from typing import Any

import anthropic
import httpx
import openai

from conformance.expect import until
from judge.apis import APIS, HANG, Answer
from judge.server import serving

from .examples import counting

_OPENAI, _ANTHROPIC = APIS["openai"], APIS["anthropic"]
# The stream of `stream_error` without its first event.
_EARLY_ERROR = replace(_OPENAI["stream_error"], body=_OPENAI["stream_error"].body.partition("\n\n")[2])
# The next answers of both providers.
_answers = deque[Answer]()


async def _check_service(chat: Any, browser: httpx.AsyncClient) -> None:
    (first, _), (second, _) = chat.providers

    async def ask(*answers: Answer) -> tuple[int, str | None]:
        _answers.extend(answers)
        response = await browser.post("http://chat/", content="Hi")
        assert not _answers
        assert response.status_code != 200 or response.text == "Hello", response.text
        return response.status_code, response.headers.get("X-Provider")

    with counting(first, successes=1, failures=1), counting(second):
        assert await ask(_OPENAI["invalid"]) == (400, None)
        assert await ask(_OPENAI["stream"]) == (200, "openai")
    with counting(first, successes=1, failures=3), counting(second, successes=2, failures=1):
        assert await ask(_OPENAI["overloaded"], _ANTHROPIC["stream"]) == (200, "anthropic")
        assert await ask(_EARLY_ERROR, _ANTHROPIC["stream"]) == (200, "anthropic")
        assert await ask(_OPENAI["overloaded"], _ANTHROPIC["overloaded"]) == (503, None)
        assert await ask(_OPENAI["stream"]) == (200, "openai")
    with counting(first, failures=1), counting(second):
        try:
            await ask(_OPENAI["stream_error"])
        except openai.APIError:
            pass  # A server cuts the connection for this error.
        else:
            raise AssertionError("a broken answer has ended well")
    # A busy machine can excuse the timeout, so only the failover is certain.
    assert await ask(HANG, _ANTHROPIC["stream"]) == (200, "anthropic")
    first.open(expiry=600)
    until(lambda: first.state, "open")
    with counting(first, rejected=1), counting(second, successes=1):
        assert await ask(_ANTHROPIC["stream"]) == (200, "anthropic")


async def _check_returned_stream(chat: Any) -> None:
    """The client sees the reads of a stream that the guarded function only opens."""
    circuit = chat.client.circuit("returned stream")
    circuit.register()

    async def read(answer: Answer, own_error: Exception | None = None) -> object:
        _answers.append(answer)
        question = {"model": "model", "max_tokens": 1, "messages": [{"role": "user", "content": "Hi"}]}
        try:
            async with circuit.call(chat.claude.messages.stream, **question) as stream:
                if own_error:
                    raise own_error
                return [text async for text in stream.text_stream]
        except Exception as error:
            return type(error)

    with counting(circuit, successes=1):
        assert await read(_ANTHROPIC["stream"]) == ["Hello"]
    with counting(circuit, failures=1):
        assert await read(_ANTHROPIC["stream_error"]) is anthropic.APIStatusError
    with counting(circuit, ignored=1):
        assert await read(_ANTHROPIC["stream"], ConnectionResetError()) is ConnectionResetError


async def _check(chat: Any) -> None:
    # The SDKs load most of their code at their first call, which must not pass the stream timeout.
    for (circuit, ask), api in zip(chat.providers, (_OPENAI, _ANTHROPIC), strict=True):
        circuit.register()
        _answers.append(api["stream"])
        assert [text async for text in ask("Hi")] == ["Hello"]
    async with chat.lifespan(chat.app), httpx.AsyncClient(transport=httpx.ASGITransport(chat.app)) as browser:
        await _check_service(chat, browser)
        await _check_returned_stream(chat)


def main() -> None:
    with serving(_answers.popleft) as url:
        os.environ.update(OPENAI_BASE_URL=url, ANTHROPIC_BASE_URL=url, BRAMA_TIMEOUT="40s")
        sys.path.insert(0, "examples/failover/python")
        asyncio.run(_check(import_module("chat")))
    print("examples/failover/python works")


if __name__ == "__main__":
    main()

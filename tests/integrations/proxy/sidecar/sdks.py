"""The page's settings for the SDKs of OpenAI and Stripe."""

import json
import os
import threading
from collections.abc import Callable, Iterator
from typing import Any

import openai
import stripe

from conformance.expect import PATIENCE, until

from .page import command_of, example, relocate
from .proxy import Proxy
from .stage import Stage
from .upstream import Request, Response, Upstream, json_response, unavailable

STRIPE_KEY = "sk_test_made_up"
# Both SDKs make so many attempts by default.
ATTEMPTS = 3
QUESTION: dict[str, Any] = {"model": "gpt-4o", "messages": [{"role": "user", "content": "Hello?"}]}


class Model:
    """OpenAI's API. A stream has its second word only after the caller has read the first."""

    def __init__(self) -> None:
        self.was_read = threading.Event()

    def __call__(self, request: Request) -> Response:
        if request.headers["Authorization"] != f"Bearer {os.environ['OPENAI_API_KEY']}":
            return json_response(401, {})
        if request.target != "/v1/chat/completions":
            return json_response(404, {})
        if json.loads(request.body).get("stream"):
            return Response(200, self._events(), {"Content-Type": "text/event-stream"})
        return json_response(200, {"choices": [{"message": {"role": "assistant", "content": "Hello"}}]})

    def _events(self) -> Iterator[bytes]:
        def event(word: str) -> bytes:
            return f"data: {json.dumps({'choices': [{'delta': {'content': word}}]})}\n\n".encode()

        yield event("first")
        yield event("second" if self.was_read.wait(PATIENCE) else "the first word was held back")
        yield b"data: [DONE]\n\n"


def charges(request: Request) -> Response:
    if request.headers["Authorization"] != f"Bearer {STRIPE_KEY}":
        return json_response(401, {})
    if (request.target, request.body) != ("/v1/charges", b"amount=500") or not request.headers[
        "Idempotency-Key"
    ]:
        return json_response(404, {})
    return json_response(200, {"id": "ch_1", "object": "charge"})


def check(stage: Stage) -> None:
    model = Model()
    of_openai, of_stripe = stage.upstream(model), stage.upstream(charges)
    to_openai = stage.proxy(command_of("openai"), of_openai)
    to_stripe = stage.proxy(command_of("stripe"), of_stripe)
    page: dict[str, Any] = {}
    addresses = {"http://127.0.0.1:8402": to_openai.url, "http://127.0.0.1:8403": to_stripe.url}
    exec(relocate(example("python", "openai"), addresses), page)
    completions = stage.owner.enter_context(page["ai"]).chat.completions

    def ask() -> Any:
        return completions.create(**QUESTION).choices[0].message.content

    def charge() -> Any:
        return stripe.Charge.create(amount=500, api_key=STRIPE_KEY).id

    assert (ask(), charge()) == ("Hello", "ch_1")
    words = []
    for chunk in completions.create(**QUESTION, stream=True):
        words.append(chunk.choices[0].delta.content)
        model.was_read.set()
    assert words == ["first", "second"], words

    os.environ["OPENAI_BASE_URL"] = f"{to_openai.url}/v1"
    with openai.OpenAI() as unchanged:
        assert str(unchanged.base_url) == f"{to_openai.url}/v1/"
        assert unchanged.chat.completions.create(**QUESTION).choices[0].message.content == "Hello"

    check_retries(stage, "openai", to_openai, of_openai, lambda: message_of(openai.InternalServerError, ask))
    check_retries(stage, "stripe", to_stripe, of_stripe, lambda: message_of(stripe.APIError, charge))


def message_of(expected: type[Exception], call: Callable[[], object]) -> str:
    try:
        result = call()
    except expected as error:
        return str(error)
    raise AssertionError(f"expected {expected}, found {result}")


def check_retries(
    stage: Stage, circuit: str, proxy: Proxy, upstream: Upstream, fail: Callable[[], str]
) -> None:
    """The SDK retries a 503 of the upstream, and not that of a rejection."""
    upstream.api = unavailable
    assert "The upstream is down" in fail()
    until(lambda: proxy.calls("failure"), ATTEMPTS)

    upstream.api = lambda _: json_response(200, {})
    stage.open(proxy, circuit)
    rejected, sent = proxy.calls("rejected"), len(upstream.requests)
    assert "the circuit is open" in (message := fail()), message
    assert (proxy.calls("rejected"), len(upstream.requests)) == (rejected + 1, sent)

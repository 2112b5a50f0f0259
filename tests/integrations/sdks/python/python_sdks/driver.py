"""The program that tests/integrations/sdks/README.md specifies."""

import json
import sys
from collections.abc import Callable
from functools import cache, partial
from typing import Any
from urllib.parse import urlsplit

import anthropic
import boto3
import botocore.config
import httpx
import openai
import stripe

import brama
import brama.httpx

from . import databases

Json = dict[str, Any]
# Makes one guarded call, perhaps as a stream.
Call = Callable[[brama.Circuit, bool], object]
_QUESTION = {"model": "model", "max_tokens": 1, "messages": [{"role": "user", "content": "Hello"}]}


def _stripe(url: str, timeout: float) -> Call:
    stripe.enable_telemetry = False
    http = stripe.RequestsClient(timeout=timeout)
    sdk = stripe.StripeClient("test", base_addresses={"api": url}, max_network_retries=0, http_client=http)
    return lambda circuit, _: circuit.call(sdk.v1.payment_intents.create, {"amount": 100, "currency": "eur"})


def _boto3(url: str, timeout: float) -> Call:
    config = botocore.config.Config(retries={"total_max_attempts": 1}, read_timeout=timeout)
    sdk = boto3.client("dynamodb", endpoint_url=url, config=config)
    return lambda circuit, _: circuit.call(sdk.get_item, TableName="orders", Key={"id": {"S": "1"}})


def _openai(url: str, timeout: float) -> Call:
    create = openai.OpenAI(base_url=url, max_retries=0, timeout=timeout).chat.completions.create
    return _model(create, lambda: create(**_QUESTION, stream=True))


def _anthropic(url: str, timeout: float) -> Call:
    messages = anthropic.Anthropic(base_url=url, max_retries=0, timeout=timeout).messages
    return _model(messages.create, lambda: messages.stream(**_QUESTION))


def _model(create: Callable[..., object], open_stream: Callable[[], Any]) -> Call:
    def call(circuit: brama.Circuit, stream: bool) -> object:
        if not stream:
            return circuit(create)(**_QUESTION)
        with circuit.guard(), open_stream() as events:
            return list(events)

    return call


def _httpx(url: str, timeout: float) -> Call:
    http = brama.httpx.guard(httpx.Client(timeout=timeout), lambda request: request.extensions["circuit"])
    return lambda circuit, _: http.get(url, extensions={"circuit": circuit}).raise_for_status()


_LIBRARIES = {
    "stripe": ("stripe", cache(_stripe)),
    "boto3": ("dynamodb", cache(_boto3)),
    "openai": ("openai", cache(_openai)),
    "anthropic": ("anthropic", cache(_anthropic)),
    "httpx": ("plain", cache(_httpx)),
}


class Driver:
    def __init__(self, client: brama.Client) -> None:
        self._client = client

    def libraries(self) -> Json:
        apis = {name: api for name, (api, _) in [*_LIBRARIES.items(), *databases.LIBRARIES.items()]}
        return {"apis": apis, "streams": ["openai", "anthropic"]}

    def register(self, circuit: str) -> Json:
        self._client.circuit(circuit, brama.Policy(adaptive=True)).register()
        return {}

    def call(self, circuit: str, library: str, url: str, **request: Any) -> Json:
        if urlsplit(url).hostname != "127.0.0.1":
            return {"error": "the host must be 127.0.0.1"}
        guard = self._client.circuit(circuit)
        if library in databases.LIBRARIES:
            query = request.get("statement") or request["command"]
            call = partial(guard.call, databases.LIBRARIES[library][1], url, query)
        else:
            sdk = _LIBRARIES[library][1](url, request["timeout_ms"] / 1000)
            call = partial(sdk, guard, request.get("stream", False))
        try:
            call()
        except brama.Rejected:
            return {"result": "rejected"}
        except Exception as error:
            return {"result": "error", "text": repr(error)}
        return {"result": "ok"}

    def flush(self) -> Json:
        return {} if self._client.flush() else {"error": "not all outcomes are acknowledged"}


def main() -> None:
    # A busy machine must not make the client decide alone.
    with brama.Client(timeout=30, acquire_timeout=30, unreachable_after=60) as client:
        driver = Driver(client)
        for line in sys.stdin:
            request = json.loads(line)
            print(json.dumps(getattr(driver, request.pop("op"))(**request)), flush=True)


if __name__ == "__main__":
    main()

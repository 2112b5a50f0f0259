"""A returned response counts as it does through an adapter."""

import asyncio
import http.client
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from functools import partial
from typing import Any

import aiohttp
import httpx
import pytest
import requests
import starlette.responses
import urllib3
from test_facts import items_of, unreported

import brama.requests
from brama import Client, Policy
from support import totals


def get_with_http_client(url: str) -> http.client.HTTPResponse:
    host, _, path = url.removeprefix("http://").partition("/")
    with closing(http.client.HTTPConnection(host)) as connection:
        connection.request("GET", f"/{path}")
        with connection.getresponse() as response:
            return response


GETS = [requests.get, httpx.get, partial(urllib3.request, "GET", retries=False), get_with_http_client]


@pytest.mark.parametrize("get", GETS)
def test_a_returned_response_is_reported_like_an_adapters(get: Callable[[str], Any], url: str) -> None:
    returning, adapted = unreported(), unreported()
    with requests.Session() as session:
        session.mount("http://", brama.requests.Adapter(adapted))
        for status in (200, 403, 403, 404, 503, 429):
            response = returning(get)(f"{url}/{status}")
            assert (getattr(response, "status_code", None) or response.status) == status
            session.get(f"{url}/{status}")
    [item] = items_of(returning)
    assert [item] == items_of(adapted)
    assert (item["summary"]["successes"], item["classes"]) == (4, {"503": 1, "429": 1})
    assert (item["client_errors"], item["retry_after_ms"]) == ({"403": 2, "404": 1}, 300_000)


@pytest.mark.parametrize(("status", "counted"), [(503, (0, 4, 0, 0)), (200, (4, 0, 0, 0))])
def test_awaited_responses_count(
    status: int, counted: tuple[int, ...], brama_client: Client, url: str
) -> None:
    circuit, target = brama_client.circuit("pay"), f"{url}/{status}"

    async def main() -> None:
        async with aiohttp.ClientSession() as session, httpx.AsyncClient() as http:
            (await circuit(session.get)(target)).close()
            async with circuit(session.get)(target) as response:
                assert response.status == status
            await circuit(http.get)(target)

    asyncio.run(main())
    with ThreadPoolExecutor(1) as pool:
        circuit.call(pool.submit, requests.get, target)
    assert totals(circuit) == counted


def test_the_rules_of_the_program_win(brama_client: Client, url: str) -> None:
    circuit = brama_client.circuit("pay", Policy(classes={"401": 1}), exclude=aiohttp.ClientResponseError)

    async def main() -> None:
        async with aiohttp.ClientSession() as session:
            with suppress(aiohttp.ClientResponseError):
                async with circuit(session.get)(f"{url}/503") as response:
                    response.raise_for_status()

    asyncio.run(main())
    with requests.Session() as session:
        session.mount("http://", brama.requests.Adapter(circuit, is_failure=lambda _: False))
        session.get(f"{url}/404")
    circuit.call(starlette.responses.Response, status_code=500)
    assert totals(circuit) == (3, 0, 0, 0)


@pytest.mark.parametrize(
    ("classes", "failures"),
    [({}, 0), ({"401": 3}, 1), ({"4xx": 3}, 2), ({"4xx": 3, "401": "ignored"}, 1), ({"4xx": "ignored"}, 0)],
)
def test_a_rule_with_a_number_makes_a_4xx_a_failure(
    classes: dict[str, Any], failures: int, client: Client, url: str
) -> None:
    circuit = client.circuit(f"4xx {classes}", Policy(adaptive=True, classes=classes))
    for status in (401, 404):
        assert circuit.call(requests.get, f"{url}/{status}").status_code == status
    assert totals(circuit) == (2 - failures, failures, 0, 0)

"""The warnings of returned responses and lazy queries. tests/integrations/sdks has Django's."""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from types import SimpleNamespace

import aiohttp
import httpx
import pytest
import requests
import sqlalchemy.orm
import urllib3

from brama import Client
from support import totals


@pytest.mark.parametrize("get", [requests.get, httpx.get, partial(urllib3.request, "GET")])
@pytest.mark.parametrize("warns", [True, False])
def test_a_returned_503_warns_once(
    get: Callable[[str], object], warns: bool, url: str, caplog: pytest.LogCaptureFixture
) -> None:
    circuit = Client(standalone=True, warn_unseen=warns).circuit("pay")
    for status, warnings in ((404, 0), (503, 1), (500, 1)):
        circuit.call(get, f"{url}/{status}")
        assert caplog.text.count("cannot see the status") == warns * warnings
    assert totals(circuit) == (3, 0, 0, 0)


@pytest.mark.parametrize(("way", "warns"), [("await", True), ("block", True), ("raise", False)])
def test_a_503_of_aiohttp_warns_unless_it_counts(
    way: str, warns: bool, brama_client: Client, url: str, caplog: pytest.LogCaptureFixture
) -> None:
    async def main() -> None:
        async with aiohttp.ClientSession() as session:
            request = brama_client.circuit("pay")(session.get)(f"{url}/503")
            if way == "await":
                (await request).close()
                return
            with suppress(aiohttp.ClientResponseError):
                async with request as response:
                    if way == "raise":
                        response.raise_for_status()

    asyncio.run(main())
    assert ("the status 503 of a returned ClientResponse" in caplog.text) == warns


def test_other_results_are_left_alone(brama_client: Client, caplog: pytest.LogCaptureFixture) -> None:
    class LazyResponse:
        status = property(lambda _: pytest.fail("the getter has run"))

    circuit = brama_client.circuit("pay")
    circuit.call(LazyResponse)
    circuit.call(SimpleNamespace, status=503)
    assert "cannot see" not in caplog.text


def test_a_lazy_query_warns_once(brama_client: Client, caplog: pytest.LogCaptureFixture) -> None:
    for _ in range(2):
        brama_client.circuit("db").call(sqlalchemy.orm.Session().query, sqlalchemy.literal(1))
    assert caplog.text.count("the end of a returned Query: run the query") == 1

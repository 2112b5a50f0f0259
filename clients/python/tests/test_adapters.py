"""requests, httpx and httpx2 against a server whose paths are statuses."""

import asyncio
import socket
from collections.abc import Callable, Iterator
from typing import Any

import httpx
import httpx2
import pytest
import requests

import brama.httpx
import brama.httpx2
import brama.requests
from brama import Circuit, Client, Policy, Rejected
from conformance.expect import until
from support import totals


def with_requests(circuit: Circuit, url: str) -> int:
    with requests.Session() as session:
        session.trust_env = False
        session.mount("http://", brama.requests.Adapter(circuit))
        return session.get(url).status_code


def with_httpx(circuit: Circuit, url: str) -> int:
    with httpx.Client(transport=brama.httpx.Transport(lambda _: circuit), timeout=60) as client:
        return client.get(url).status_code


def with_async_httpx(circuit: Circuit, url: str) -> int:
    async def get() -> int:
        async with httpx.AsyncClient(transport=brama.httpx.AsyncTransport(circuit), timeout=60) as client:
            return (await client.get(url)).status_code

    return asyncio.run(get())


def with_httpx2(circuit: Circuit, url: str) -> int:
    with brama.httpx2.guard(httpx2.Client(timeout=60), circuit) as client:
        return int(client.get(url).status_code)


@pytest.mark.parametrize("get", [with_httpx2, with_requests, with_httpx, with_async_httpx])
def test_responses_decide(client: Client, url: str, get: Callable[[Circuit, str], int]) -> None:
    errors = requests.ConnectionError, httpx.TransportError, httpx2.TransportError
    circuit = client.circuit(get.__name__, Policy(honor_retry_after=True))
    with pytest.raises(errors):
        get(circuit, f"{url}/hang-up")
    for code in (200, 404, 503, 429):
        assert get(circuit, f"{url}/{code}") == code
    status = circuit.status()
    assert (status.successes, status.failures, status.data["last_classes"]["429"]) == (2, 3, 1)
    with pytest.raises(Rejected, match="rejected the call") as caught:
        get(circuit, f"{url}/200")
    assert 200 < (caught.value.retry_after or 0) <= 300
    assert isinstance(caught.value, errors)


@pytest.mark.parametrize("get", [with_httpx2, with_requests, with_httpx, with_async_httpx])
def test_a_rejection_keeps_its_cause(client: Client, url: str, get: Callable[[Circuit, str], int]) -> None:
    circuit = client.circuit(f"sick {get.__name__}", Policy(max_attempts=1, min_reporters=2))
    circuit.register()
    assert get(circuit, f"{url}/503") == 503
    with pytest.raises(Rejected, match=r"\(suspended\) rejected the call") as caught:
        get(circuit, f"{url}/200")
    assert caught.value.state == "open"


@pytest.mark.parametrize("library", ["requests", "httpx"])
def test_a_redirect_that_is_followed_is_no_sign_of_health(client: Client, url: str, library: str) -> None:
    follow = "allow_redirects" if library == "requests" else "follow_redirects"
    # The first redirect is a success, because nothing has shown yet that the library follows it.
    for status, follows, counts in ((503, True, (1, 4)), (200, True, (5, 0)), (503, False, (4, 0))):
        circuit = client.circuit(f"{library} {status} {follows}")
        with session_of(library, circuit) as session:
            for _ in range(4):
                session.get(f"{url}/{status}/302", **{follow: follows})
        assert totals(circuit)[:2] == counts


def test_a_rejection_by_the_proxy_is_ignored(client: Client, url: str) -> None:
    circuit = client.circuit("behind a proxy", Policy(max_attempts=1))
    assert with_requests(circuit, f"{url}/proxy") == 503
    with pytest.raises(httpx.HTTPStatusError):
        circuit.call(lambda: httpx.get(f"{url}/proxy", trust_env=False).raise_for_status())
    assert totals(circuit) == (0, 0, 2, 0)


def session_of(library: str, circuit: Circuit) -> Any:
    if library == "httpx":
        return brama.httpx.guard(httpx.Client(), circuit)
    if library == "httpx2":
        transport: Any = brama.httpx.Transport(circuit)
        return httpx2.Client(transport=transport)
    session = requests.Session()
    session.mount("http://", brama.requests.Adapter(circuit))
    return session


@pytest.mark.parametrize("library", ["requests", "httpx", "httpx2"])
def test_a_late_body_counts_and_the_callers_mistakes_do_not(
    brama_client: Client, url: str, library: str
) -> None:
    def upload() -> Iterator[bytes]:
        yield b"begin"
        raise OSError("the disk is gone")

    circuit = brama_client.circuit("pay", Policy(classes={"timeout": 1}))
    with session_of(library, circuit) as session:
        with pytest.raises(Exception, match="disk"):
            session.post(url, **{"data" if library == "requests" else "content": upload()})
        with pytest.raises(Exception, match="header"):
            session.get(f"{url}/200", headers={"Key": "SECRET\n\n"})
        assert totals(circuit)[:2] == (0, 0)
        with pytest.raises(Exception, match="timed out"):
            session.get(f"{url}/no-body", timeout=(60, 0.2) if library == "requests" else (60, 0.2, 60, 60))
    assert (totals(circuit)[:2], circuit.state) == ((0, 1), "open")


@pytest.mark.parametrize("library", ["requests", "httpx"])
def test_digest_authentication_counts_the_real_request(brama_client: Client, url: str, library: str) -> None:
    circuit = brama_client.circuit("pay")
    auth = (requests.auth.HTTPDigestAuth if library == "requests" else httpx.DigestAuth)("me", "secret")
    with session_of(library, circuit) as session:
        assert session.get(f"{url}/digest", auth=auth).status_code == 503
    assert totals(circuit) == (0, 1, 1, 0)


def test_a_client_keeps_its_proxy(brama_client: Client, url: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("HTTP_PROXY", url)
    circuit = brama_client.circuit("pay")
    with brama.httpx.guard(httpx.Client(timeout=60), circuit) as client, socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        assert client.get(f"http://127.0.0.1:{closed.getsockname()[1]}/503").status_code == 503
    assert totals(circuit) == (0, 1, 0, 0)


@pytest.mark.parametrize("adapter", [False, True])
def test_a_date_in_retry_after_counts_from_that_of_the_response(
    client: Client, url: str, adapter: bool
) -> None:
    circuit = client.circuit(f"late clock {adapter}", Policy(max_attempts="off", honor_retry_after=True))
    with requests.Session() as session:

        def get() -> None:
            session.get(f"{url}/late-clock").raise_for_status()

        if adapter:
            session.mount(url, brama.requests.Adapter(circuit))
        with pytest.raises(requests.HTTPError):
            get() if adapter else circuit.call(get)
    until(lambda: circuit.state, "open")
    with pytest.raises(brama.Rejected) as caught:
        circuit.call(int)
    assert 100 < (caught.value.retry_after or 0) <= 330

"""A new process learns of a mode although a node is silent, or has no quorum."""

import asyncio
import socket
from collections.abc import Iterator
from contextlib import ExitStack
from uuid import uuid4

import pytest

from brama import Client, Rejected
from brama._session import node_search, process
from conformance.cluster import Cluster
from conformance.expect import until
from conformance.proxy import Proxy


@pytest.fixture(scope="module")
def nodes() -> Iterator[Cluster]:
    """One of them is cut off. It has missed that the mode of `lifted` has ended."""
    with ExitStack() as owner:
        cluster = Cluster(owner, peer_proxies=True)
        for name in ("forced", "lifted"):
            cluster.request("POST", "/v1/circuits", {"name": {"identifier": name}})
            cluster.request("POST", f"/v1/circuits/{name}/mode", {"mode": "forced_open"})
        cluster.cut_off()
        cluster.request("POST", "/v1/circuits/lifted/mode", {"mode": "normal"})
        yield cluster


@pytest.fixture(autouse=True)
def _endless_attempts(monkeypatch: pytest.MonkeyPatch) -> None:
    """So a client that waits for the end of an attempt fails, on a machine of any speed."""
    monkeypatch.setattr("brama._session.link._ATTEMPT_SECONDS", 600)


def start(owner: ExitStack, endpoints: str, stream: bool = True, wait: float = 40) -> Client:
    client = Client(endpoints, stream=stream, timeout=40, acquire_timeout=wait, unreachable_after=600)
    owner.callback(client.close, 0)
    return client


@pytest.mark.parametrize("way", ["thread", "task", "no stream", "no threads"])
def test_a_silent_node(way: str, nodes: Cluster, owner: ExitStack, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(process, "lacks_threads", lambda: way == "no threads")
    proxy = Proxy(owner, [nodes.leader()] * 3)
    proxy.begin_with(0)
    proxy.set("freeze")
    client = start(owner, proxy.endpoints, way != "no stream", 6 if way == "no threads" else 40)
    circuit = client.circuit("forced")
    with pytest.raises(Rejected, match="operator"):
        asyncio.run(circuit.call_async(asyncio.sleep, 0)) if way == "task" else circuit.call(int)
    (new := client.circuit(uuid4().hex)).call(int)
    assert new.status().successes == 1
    until(lambda: client.health().connected)


def test_a_node_that_accepts_no_connection(nodes: Cluster, owner: ExitStack) -> None:
    full = owner.enter_context(socket.create_server(("127.0.0.1", 0), backlog=0)).getsockname()
    owner.enter_context(socket.create_connection(full))
    client = start(owner, f"127.0.0.1:{full[1]},127.0.0.1:{nodes.leader()}")
    link = client._runtime().link
    link.node = next(node for node in link.nodes.all() if node.endpoint.port == full[1])
    assert client.circuit("forced").state == "open"
    until(lambda: client.health().connected)


def test_a_node_that_answers_is_the_only_one(
    nodes: Cluster, owner: ExitStack, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(node_search, "_MAX_SILENCE", 40)
    proxies = [Proxy(owner, [nodes.leader()]) for _ in range(3)]
    start(owner, ",".join(proxy.endpoints for proxy in proxies)).circuit("lifted").call(int)
    assert sum(bool(proxy.requests) for proxy in proxies) == 1


@pytest.mark.parametrize("stream", [True, False])
def test_a_registration_that_hangs_hides_no_view(stream: bool, nodes: Cluster, owner: ExitStack) -> None:
    alone = start(owner, f"127.0.0.1:{nodes.isolated[0]}", stream)
    with pytest.raises(Rejected, match="operator"):
        alone.circuit("forced", follow_deployment=True).call(int)

    proxy = Proxy(owner, [*nodes.isolated, nodes.leader()])
    proxy.begin_with(0)
    start(owner, proxy.endpoints, stream).circuit("lifted", follow_deployment=True).call(int)

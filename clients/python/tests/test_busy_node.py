"""The measures of "Fleets of thousands" in docs/internals/protocol.md."""

from contextlib import ExitStack, closing
from time import monotonic

import pytest

from brama import Client, Rejected
from conformance.cluster import Cluster
from conformance.expect import until
from conformance.proxy import Proxy


def test_a_client_spares_a_busy_node(owner: ExitStack) -> None:
    cluster = Cluster(owner, nodes=1)
    for number in range(110):
        circuits = [{"name": {"identifier": "other"}}]
        body = {"client": {"instance": str(number)}, "circuits": circuits, "heartbeat_ms": 10_000}
        stream = owner.enter_context(
            closing(cluster.send(cluster.ports[0], "POST", "/v1/client/watch", body))
        )
        assert owner.enter_context(stream.getresponse()).status == 200
    proxy = Proxy(owner, cluster.ports)
    client = Client(proxy.endpoints, timeout=40, acquire_timeout=40, unreachable_after=60)
    circuit, runtime = owner.enter_context(client).circuit("pay"), client._runtime()
    circuit.call(monotonic)
    until(lambda: runtime.shared.extra_time, {"$min": 0.2})

    # The first success can be reported before the stream has told the pace.
    circuit.call(monotonic)
    circuit.open()
    assert max(request["timeout_ms"] for request in proxy.requests) > 2000

    # With this draw, the random part of the wait for a permit lasts for hours.
    runtime.shared.random = lambda: 1e5
    circuit.open(expiry=0.001)
    until(lambda: circuit.state, "half_open")
    with pytest.raises(Rejected):
        circuit.call(monotonic)
    assert not any(request.get("acquire") for request in proxy.requests)

    lost_at = monotonic()
    proxy.set("down")
    until(lambda: runtime.link.reconnect_at > lost_at)
    proxy.set("pass")
    status = circuit.status()
    assert (status.successes, status.rejected) == (2, 1)

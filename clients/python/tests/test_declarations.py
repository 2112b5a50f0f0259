"""When a declared policy follows its deployments, and which names a client keeps."""

import threading
from contextlib import ExitStack
from typing import Any

import pytest

from brama import Client, Policy, _client
from brama._session import runtime
from conformance.cluster import Cluster
from conformance.expect import until
from conformance.proxy import Proxy
from support import fail, totals

POLICY = Policy(max_attempts=3)


def test_only_a_policy_of_a_stated_service_follows_by_default(owner: ExitStack) -> None:
    proxy = Proxy(owner, Cluster(owner, nodes=1).ports)
    cases: list[tuple[str | None, Policy | None, Any, set[str]]] = [
        ("shop", POLICY, None, {"follow_by_default", "process_age_ms"}),
        ("shop", Policy(), None, {"follow_by_default", "process_age_ms"}),
        ("shop", POLICY, True, {"follow", "process_age_ms"}),
        ("shop", POLICY, False, set()),
        ("shop", None, None, set()),
        (None, POLICY, None, set()),
    ]
    for number, (service, policy, follow, expected) in enumerate(cases):
        proxy.requests.clear()
        with Client(proxy.endpoints, service=service, timeout=40) as client:
            for _ in range(2):
                client.circuit(str(number), policy, follow_deployment=follow).register()
        sent = [request["circuits"][0]["register"] for request in proxy.requests]
        assert [{key for key in each if each[key]} - {"policy"} for each in sent] == [expected, set()]


@pytest.fixture
def _few_names(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(runtime, "MAX_GATES", 20)
    monkeypatch.setattr(runtime, "MAX_CIRCUITS", 10)
    monkeypatch.setattr(_client, "MAX_GATES", 20)


@pytest.mark.usefixtures("_few_names")
def test_idle_names_are_forgotten_and_lose_no_outcome(client: Client) -> None:
    kept = client.circuit("kept", Policy(max_attempts=1))
    guarded = kept(int)
    guarded()
    running = client.circuit("running").guard().__enter__()
    for number in range(300):
        client.circuit(f"host-{number}").call(int)
        if number % 10 == 9:
            assert client.flush()
    assert len(client._runtime().gates) <= 30
    assert len(client._registrations) <= 70
    until(lambda: sum(thread.name.startswith("brama-") for thread in threading.enumerate()), {"$max": 11})
    running.__exit__(None, None, None)
    assert {totals(client.circuit(f"host-{number}")) for number in range(300)} == {(1, 0, 0, 0)}
    assert (totals(client.circuit("running")), client.health().dropped) == ((1, 0, 0, 0), 0)
    # The stream still brings the views of a circuit that has stayed.
    with Client() as other:
        fail(other.circuit("kept"), OSError())
    until(lambda: kept.state, "open")


@pytest.mark.usefixtures("_few_names")
def test_waiting_outcomes_and_open_breakers_stay(client: Client, proxy: Proxy) -> None:
    proxy.set("down")
    for number in range(50):
        client.circuit(f"offline-{number}").call(int)
    proxy.set("pass")
    assert client.flush()
    assert {totals(client.circuit(f"offline-{number}")) for number in range(50)} == {(1, 0, 0, 0)}

    alone = Client(standalone=True)
    alone.circuit("open").open()
    for number in range(100):
        alone.circuit(str(number)).call(int)
    assert (alone.circuit("open").state, len(alone._runtime().gates) <= 20) == ("open", True)

"""What only Python has, against a node: threads, asyncio and events."""

import asyncio
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from dataclasses import fields, replace
from random import Random

import pytest

from brama import Client, ClusterError, Event, Policy, Rejected
from brama._policy import to_json
from conformance.cluster import Cluster
from conformance.expect import until
from conformance.proxy import Proxy

EVERY_OPTION = Policy(
    max_attempts=4,
    expiry=0.02,
    expiry_strategy="progressive",
    initial_expiry=0.01,
    max_expiry=0.03,
    backoff_factor=1.5,
    expiry_jitter=0.1,
    half_open_max_probes=3,
    half_open_successes=2,
    half_open_failures=2,
    half_open_timeout=5,
    half_open_timeout_to="closed",
    probe_timeout=9,
    window_calls=200,
    minimum_calls=30,
    failure_rate_threshold=0.6,
    failure_count_threshold=50,
    slow_call_duration=0.004,
    slow_call_rate_threshold=0.9,
    slow_as_failure=True,
    min_reporters=1,
    classes={"a": 3, "b": "off", "404": "ignored"},
    ramp_duration=0.02,
    ramp_min=0.5,
    honor_retry_after=True,
    window_per_client=True,
)


def test_the_cluster_knows_every_option(client: Client) -> None:
    status = client.circuit("a/b ?", EVERY_OPTION, metadata={"team": "pay"}).status().data
    assert set(status["policy"]["own"]) == {field.name for field in fields(Policy)} - {
        "window_calls",
        "adaptive",
    }
    assert (status["policy"]["probe_timeout_ms"], status["metadata"]) == (9000, {"team": "pay"})


def test_the_options_are_those_of_the_nodes_schema(cluster: Cluster) -> None:
    schema = cluster.request("GET", "/openapi.json")["components"]["schemas"]["Policy"]
    policy = replace(EVERY_OPTION, adaptive=True)
    assert [name for name, value in vars(policy).items() if value is None] == ["window"]
    of_operators = {"background_services"}
    assert set(to_json(policy)) == set(schema["properties"]) - of_operators


def test_threads_count_each_call_once_through_all_states(client: Client) -> None:
    circuit = client.circuit("threads", EVERY_OPTION)

    def make_calls(seed: int) -> Counter[str]:
        random, made = Random(seed), Counter[str]()
        while made["admitted"] < 200:
            try:
                with circuit.guard() as call:
                    made["admitted"] += 1
                    time.sleep(random.choice([0, 0, 0, 0, 0, 0.005]))
                    if random.random() < 0.2:
                        call.fail("boom", error_class=random.choice("abc"))
            except Rejected:
                made["rejected"] += 1
                time.sleep(0.005)
        return made

    with ThreadPoolExecutor(6) as pool:
        made = sum(pool.map(make_calls, range(6)), Counter[str]())
    status = circuit.status()
    assert status.successes + status.failures + status.data["slow_calls"] == made["admitted"]
    assert (status.rejected, client.health().dropped) == (made["rejected"], 0)
    assert status.data["generation"] > 1


def test_a_task_waits_without_blocking_and_returns_its_permit(
    client: Client, cluster: Cluster, proxy: Proxy
) -> None:
    circuit = client.circuit("tasks", Policy(probe_timeout=600))
    circuit.open(expiry=0.001)
    until(lambda: circuit.state, "half_open")

    def await_probes(count: int) -> None:
        until(lambda: cluster.request("GET", "/v1/circuits/tasks")["circuit"], {"probes_in_flight": count})

    async def cancel_while_waiting() -> None:
        task = asyncio.create_task(circuit.call_async(asyncio.sleep, 0))
        await asyncio.sleep(0.05)
        assert task.cancel()

    proxy.set("hold")
    asyncio.run(cancel_while_waiting())
    proxy.set("pass")
    until(lambda: circuit.status().ignored, 1)
    await_probes(0)
    asyncio.run(circuit.call_async(asyncio.sleep, 0))
    assert circuit.status().state == "closed"


def test_close_ends_the_threads_and_calls_go_on(client: Client) -> None:
    circuit = client.circuit("closed")
    circuit.call(int)
    client.subscribe(print, circuit)
    until(lambda: client.health().connected)
    assert client.close()
    assert not [thread for thread in threading.enumerate() if thread.name.startswith("brama-")]
    assert (circuit.call(int, "7"), client.health().connected) == (7, False)


def test_a_refused_policy_fails_no_call(client: Client, caplog: pytest.LogCaptureFixture) -> None:
    circuit = client.circuit("refused", Policy(min_reporters=99))
    assert circuit.call(int, "7") == 7
    with pytest.raises(ClusterError, match="min_reporters"):
        circuit.register()
    until(lambda: caplog.text, {"$has": "min_reporters"})


def test_an_option_that_the_cluster_lacks_is_named_once(
    owner: ExitStack, caplog: pytest.LogCaptureFixture
) -> None:
    proxy = Proxy(owner, Cluster(owner, nodes=1, backup="level-7.backup").ports)
    with Client(proxy.endpoints, timeout=40) as client:
        for name, adaptive in 2 * [("a", True), ("b", True), ("c", False)]:
            with suppress(ClusterError):
                client.circuit(name, Policy(adaptive=adaptive)).register()
    assert ["adaptive" in text and "feature level 8" in text for text in caplog.messages] == [True, True]


@pytest.mark.usefixtures("client")
def test_a_wrong_token_fails_no_call(caplog: pytest.LogCaptureFixture) -> None:
    stranger = Client(token="SECRET", acquire_timeout=0.05)
    assert stranger.circuit("stranger").call(int, "7") == 7
    until(lambda: caplog.text, {"$has": "check the token", "$lacks": "SECRET"})
    assert not stranger.close(0.1)


def test_a_subscription_continues_after_a_cursor_and_shows_gaps(client: Client, owner: ExitStack) -> None:
    circuit = client.circuit("events")
    events: list[Event] = []
    with client.subscribe(events.append, circuit):
        circuit.open("repairs")
        until(lambda: [(event.circuit, event.reason) for event in events], [("events", "repairs")])
    circuit.reset()
    with client.subscribe(events.append, circuit, after=events[0].cursor):
        until(lambda: [event.new_state for event in events], ["open", "closed"])
    other = Cluster(owner, nodes=1, secure=True).environment
    with Client(other["BRAMA_ENDPOINTS"], ca=other["BRAMA_CA"], token_file=other["BRAMA_TOKEN_FILE"]) as new:
        new.subscribe(events.append, after=events[0].cursor)
        until(lambda: events[-1].type, "gap")
    with pytest.raises(ClusterError, match="no_such_event"):
        client.subscribe(print, events="no_such_event")


def test_a_new_client_knows_its_health_and_the_state(client: Client) -> None:
    client.circuit("known").open()
    assert not [thread for thread in threading.enumerate() if thread.name.startswith("brama-")]
    with Client(acquire_timeout=40, unreachable_after=60) as new:
        assert (new.health().connected, new.circuit("known").state) == (True, "open")


@pytest.mark.usefixtures("client")
def test_a_client_that_is_garbage_reports_and_ends_its_threads(cluster: Cluster) -> None:
    for _ in range(3):
        Client(acquire_timeout=40, report_interval=60).circuit("garbage").call(int)
    until(lambda: [thread for thread in threading.enumerate() if thread.name.startswith("brama-")], [])
    assert cluster.request("GET", "/v1/circuits/garbage")["circuit"]["totals"]["successes"] == 3


def test_a_subscription_can_have_many_circuits(client: Client) -> None:
    events: list[Event] = []
    circuits = [client.circuit(f"{number:0100}") for number in range(1000)]
    with client.subscribe(events.append, *circuits):
        client.circuit("not subscribed").open()
        circuits[-1].open()
        until(lambda: [event.circuit for event in events], [circuits[-1].name])

"""The ways to guard a call, with a standalone client."""

import asyncio
import copy
import inspect
import pickle
from collections.abc import Iterator
from time import sleep
from typing import Any

import cloudpickle
import pytest
from freezegun import freeze_time

from brama import Client, ConfigError, Event, Policy, Rejected
from conformance.expect import until
from support import fail, totals

# As the module of an application has it.
GLOBAL = Client(standalone=True).circuit("global")
EVENTS: list[Event] = []
SUBSCRIBED = Client(standalone=True)


def test_a_decorated_function_is_rejected_after_its_failures(brama_client: Client) -> None:
    circuit = brama_client.circuit("pay", Policy(max_attempts=2), scope="eu")

    @circuit
    def divide(a: int, *, by: int) -> float:
        return a / by

    assert (divide.__name__, divide(6, by=2)) == ("divide", 3)
    for _ in range(2):
        with pytest.raises(ZeroDivisionError):
            divide(1, by=0)
    with pytest.raises(Rejected, match="eu / pay") as caught:
        divide(1, by=1)
    loaded = pickle.loads(pickle.dumps(caught.value))
    assert (loaded.state, loaded.reason) == ("open", "ZeroDivisionError")
    assert 0 < loaded.retry_after <= 60
    assert totals(circuit) == (1, 2, 0, 1)


def test_coroutines_count_when_they_end(brama_client: Client) -> None:
    circuit = brama_client.circuit("pay")

    async def broken() -> None:
        await asyncio.sleep(0)
        raise LookupError

    async def block() -> None:
        async with circuit.guard():
            await broken()

    assert inspect.iscoroutinefunction(circuit(broken))
    for call in (circuit(broken)(), circuit.call_async(broken), circuit(lambda: broken())(), block()):
        with pytest.raises(LookupError):
            asyncio.run(call)
    assert asyncio.run(circuit.call_async(asyncio.sleep, 0, 7)) == 7
    assert totals(circuit) == (1, 4, 0, 0)


def test_a_fallback_answers_only_rejections_of_its_circuit(brama_client: Client) -> None:
    inner, outer = brama_client.circuit("inner"), brama_client.circuit("outer")
    inner.open("repairs")
    assert inner.with_fallback(lambda no, text: f"{no.reason} {text}")(str.upper)("a") == "repairs a"
    assert asyncio.run(inner.with_fallback(lambda *_: asyncio.sleep(0, 1))(asyncio.sleep)(0, 2)) == 1
    with pytest.raises(Rejected, match="inner"):
        outer.with_fallback(lambda _: 0)(inner(int))()
    assert totals(outer) == (0, 0, 1, 0)


def test_exceptions_are_classified(brama_client: Client, caplog: pytest.LogCaptureFixture) -> None:
    circuit = brama_client.circuit("pay", exclude=[LookupError], ignore=lambda error: error.args[0] == "skip")
    for error in (KeyError(1), ValueError("skip"), KeyboardInterrupt(), ValueError("bad"), ValueError()):
        fail(circuit, error)
    assert totals(circuit) == (1, 2, 2, 0)
    assert "IndexError" in caplog.text


def test_a_block_counts_once(brama_client: Client) -> None:
    circuit = brama_client.circuit("pay")
    with circuit.guard() as call:
        call.fail("no")
        call.ignore()
    assert totals(circuit) == (0, 1, 0, 0)


def test_a_generator_is_refused(brama_client: Client) -> None:
    def rows() -> Iterator[int]:
        yield 1

    with pytest.raises(TypeError, match="guard"):
        brama_client.circuit("pay")(rows)


def test_classes_and_events_work_alone(brama_client: Client) -> None:
    circuit = brama_client.circuit("pay", Policy(expiry=0.01, classes={"KeyError": "ignored", "timeout": 1}))
    events: list[Event] = []
    with brama_client.subscribe(events.append, circuit):
        brama_client.circuit("other").open()
        fail(circuit, TimeoutError())
        until(lambda: circuit.state, "half_open")
        fail(circuit, KeyError())
        circuit.call(int)
    assert [event.new_state for event in events] == ["open", "half_open", "closed"]


def test_a_callback_makes_its_calls_in_the_state_of_its_event(
    brama_client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    circuit = brama_client.circuit("pay", Policy(max_attempts=1))
    circuit.call(int)  # This opens the fast path.
    results: list[str] = []

    def call(_: Event) -> None:
        try:
            results.append(circuit.call(str, "admitted"))
        except Rejected:
            results.append("rejected")

    with brama_client.subscribe(call, circuit) as subscription:
        offer = subscription._offer

        def offer_and_pause(*change: Any) -> None:
            offer(*change)
            sleep(0.1)  # The thread of the callback runs in the middle of the change.

        monkeypatch.setattr(subscription, "_offer", offer_and_pause)
        fail(circuit, OSError())
    assert results == ["rejected"]


@pytest.mark.parametrize("turn", [1, 2])
def test_the_fixture_renews_the_circuits_of_modules(brama_client: Client, turn: int) -> None:
    assert GLOBAL.call(int, turn) == turn
    GLOBAL.open()


@pytest.mark.parametrize(
    ("settings", "message"),
    [
        ({}, "BRAMA_ENDPOINTS"),
        ({"endpoints": "localhost"}, "host:port"),
        ({"endpoints": "localhost:99999"}, "host:port"),
        ({"endpoints": "ftp://localhost:1"}, "host:port"),
        ({"endpoints": "node.invalid:1", "token": "t"}, "encrypted"),
        ({"endpoints": "localhost:1", "token": "a\nb"}, "one line"),
        ({"endpoints": "localhost:1", "token_file": "missing"}, "token file"),
        ({"endpoints": "localhost:1", "ca": "missing"}, "missing"),
        ({"standalone": True, "reasons": "none"}, "BRAMA_REASONS"),
        ({"standalone": True, "drop_limit": -1}, "drop_limit"),
        ({"standalone": True, "on_call": asyncio.sleep}, "on_call"),
        ({"standalone": True, "timeout": 0}, "timeout"),
        ({"standalone": True, "on_unreachable": "open"}, "on_unreachable"),
    ],
)
def test_invalid_settings_fail_at_the_start(settings: dict[str, Any], message: str) -> None:
    with pytest.raises(ConfigError, match=message):
        Client(**settings)


@pytest.mark.parametrize("name", ["", "a\n", "ż" * 128, "\ud800"])
def test_invalid_names_fail_at_the_start(brama_client: Client, name: str) -> None:
    with pytest.raises(ConfigError):
        brama_client.circuit(name)


@pytest.mark.parametrize(
    "options",
    [{"max_attempts": 0}, {"expiry": "5s"}, {"expiry": float("nan")}, {"failure_rate_threshold": 50}],
)
def test_invalid_policies_fail_at_the_start(options: dict[str, Any]) -> None:
    with pytest.raises(ConfigError, match=next(iter(options))):
        Policy(**options)


@pytest.fixture(scope="module")
def _subscription() -> Iterator[None]:
    with SUBSCRIBED.subscribe(EVENTS.append):
        yield


@pytest.mark.usefixtures("_subscription")
@pytest.mark.parametrize("name", ["first", "second"])
def test_the_fixture_keeps_the_subscriptions_of_modules(brama_client: Client, name: str) -> None:
    SUBSCRIBED.circuit(name).open()
    until(lambda: [event.circuit for event in EVENTS], {"$has": name})


def test_methods_of_a_class_can_be_guarded(brama_client: Client) -> None:
    circuit = brama_client.circuit("pay")
    members = {"name": circuit(classmethod(lambda cls: cls.__name__)), "size": circuit(staticmethod(len))}  # type: ignore[type-var]
    bank = type("Bank", (), members)()
    assert (bank.name(), bank.size("ab"), totals(circuit)) == ("Bank", 2, (2, 0, 0, 0))


def test_a_used_function_can_be_pickled_and_copied(brama_client: Client) -> None:
    circuit = brama_client.circuit("pay", exclude=KeyError)
    double: Any = circuit(lambda number: 2 * number)
    assert (double(1), pickle.loads(cloudpickle.dumps(double))(2)) == (2, 4)
    assert copy.deepcopy([circuit]) == [circuit]


def test_fake_time_ends_an_open_period(brama_client: Client) -> None:
    with freeze_time() as clock:
        circuit = brama_client.circuit("pay")
        circuit.open(expiry=600)
        clock.tick(601)
        assert circuit.state == "half_open"


def test_ignored_options_are_named_once(brama_client: Client, caplog: pytest.LogCaptureFixture) -> None:
    for name in "ab":
        brama_client.circuit(name, Policy(max_attempts=2, half_open_successes=3, adaptive=True)).call(int)
    assert [record.args for record in caplog.records] == [("half_open_successes",), ("adaptive",)]


def test_only_calls_inside_a_probe_share_it(brama_client: Client) -> None:
    circuit = brama_client.circuit("pay")
    circuit.open(expiry=0.001)
    until(lambda: circuit.state, "half_open")

    async def outer() -> None:
        await asyncio.gather(circuit.call_async(asyncio.sleep, 0), asyncio.to_thread(circuit.call, int))

    probe = circuit.call(outer)
    with pytest.raises(Rejected):
        circuit.call(int)
    asyncio.run(probe)
    assert (circuit.state, totals(circuit)) == ("closed", (3, 0, 0, 1))


def test_the_hook_sees_each_outcome_and_may_fail(caplog: pytest.LogCaptureFixture) -> None:
    seen = []

    def on_call(circuit: Any, outcome: str, duration: float) -> None:
        seen.append((outcome, sum(totals(circuit)), duration >= 0))
        raise LookupError("a broken hook")

    circuit = Client(standalone=True, on_call=on_call).circuit("pay", Policy(max_attempts=1))
    circuit.call(int)
    fail(circuit, KeyboardInterrupt())
    fail(circuit, OSError())
    with pytest.raises(Rejected):
        circuit.call(int)
    assert seen == [("success", 1, True), ("ignored", 2, True), ("failure", 3, True), ("rejected", 4, True)]
    assert "a broken hook" in caplog.text

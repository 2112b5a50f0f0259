"""The warning of work whose end the client cannot see, and what a log must not have."""

import asyncio
import io
import pickle
import re
from collections.abc import AsyncIterator
from functools import partial

import botocore.response
import pytest
from starlette.responses import StreamingResponse
from twisted.internet import defer

from brama import Client, Rejected
from support import reason_of, totals


class EventStream:
    """The client cannot observe an object with slots."""

    __slots__ = ()
    __next__ = int


def warned_of(client: Client, results: list[object], caplog: pytest.LogCaptureFixture) -> list[str]:
    circuit = client.circuit("model")
    for result in results:
        assert circuit.call(next, iter([result])) is result
        assert asyncio.run(circuit.call_async(partial(asyncio.sleep, 0, result))) is result
    assert totals(circuit) == (2 * len(results), 0, 0, 0)
    return re.findall(r"cannot see the end of a returned (\w+)", caplog.text)


@pytest.mark.parametrize(
    ("variable", "setting", "warns"),
    [("", None, True), ("0", None, False), ("", False, False), ("false", True, True)],
)
def test_unseen_work_warns_once(
    variable: str,
    setting: bool | None,
    warns: bool,
    caplog: pytest.LogCaptureFixture,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setenv("BRAMA_WARN_UNSEEN", variable)
    results = 2 * [EventStream(), defer.Deferred()]
    client = Client(standalone=True, warn_unseen=setting)
    assert warned_of(client, results, caplog) == warns * ["EventStream", "Deferred"]


def test_only_a_started_generator_warns(brama_client: Client, caplog: pytest.LogCaptureFixture) -> None:
    async def chunks() -> AsyncIterator[str]:
        yield "text"
        raise OSError

    async def main() -> None:
        circuit = brama_client.circuit("model")
        with pytest.raises(OSError):  # noqa: PT011
            _ = [chunk async for chunk in await circuit.call_async(asyncio.sleep, 0, chunks())]
        assert (caplog.text, totals(circuit)) == ("", (0, 1, 0, 0))
        await anext(started := chunks())
        assert await circuit.call_async(asyncio.sleep, 0, started) is started

    asyncio.run(main())
    assert "async_generator: open it and read it to its end inside" in caplog.text


def test_finished_results_do_not_warn(brama_client: Client, caplog: pytest.LogCaptureFixture) -> None:
    file = botocore.response.StreamingBody(io.BytesIO(), 0)
    assert warned_of(brama_client, [[], iter([]), io.BytesIO(), file, StreamingResponse([])], caplog) == []


def test_warnings_are_bounded(brama_client: Client, caplog: pytest.LogCaptureFixture) -> None:
    streams = [type(f"Stream{number}", (), {"__next__": int, "__slots__": ()})() for number in range(70)]
    assert len(warned_of(brama_client, streams, caplog)) == 64


def test_a_name_cannot_turn_a_line_around(brama_client: Client, caplog: pytest.LogCaptureFixture) -> None:
    (circuit := brama_client.circuit("Köln 5%s\u202e\u2028")).open()
    reason_of(circuit)
    assert r"the circuit Köln 5%s\u202e\u2028 rejects calls" in caplog.text


def test_the_repr_of_a_rejection_lacks_its_reason() -> None:
    rejected = pickle.loads(pickle.dumps(Rejected("pay", "open", "PRIVATE", 2)))
    assert (repr(rejected), rejected.reason) == ("Rejected('pay', 'open', retry_after=2)", "PRIVATE")

"""Checks docs/guide/streams.md, examples/sdks/README.md and the job of docs/guide/queues.md."""

import asyncio
import os
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import Any

from conformance.expect import until
from judge.apis import APIS, Answer
from judge.server import serving

from .examples import counting, error_of, load, warning_of
from .servers import start_worker

_MESSAGES = [{"role": "user", "content": "Hello"}]
_QUESTION = {"model": "model", "max_tokens": 1, "messages": _MESSAGES}
_OPENAI = APIS["openai"]
_PATIENCE = 180
# The next answers of the server. Any further request succeeds, so a retry would hide an error.
_answers = deque[Answer]()


def _error_of(call: Callable[[], object], *answers: Answer) -> str:
    _answers.extend(answers)
    return error_of(call)


def _check_sdks(page: Any) -> None:
    assert page.ask(_MESSAGES) == "Hello"
    for _ in range(8):
        assert _error_of(lambda: page.ask(_MESSAGES), _OPENAI["invalid"]) == "BadRequestError"
        assert page.model.status().data["last_meaning"] == "wrong_request"
    assert page.ask(_MESSAGES) == "Hello"
    calls: dict[str, tuple[str, Callable[[], object]]] = {
        "openai": ("InternalServerError", lambda: page.ask(_MESSAGES)),
        "anthropic": ("OverloadedError", lambda: page.claude.messages.create(**_QUESTION)),
        "dynamodb": (
            "ClientError",
            lambda: page.dynamodb.get_item(TableName="orders", Key={"id": {"S": "1"}}),
        ),
        "stripe": ("APIError", lambda: page.stripe.PaymentIntent.create(amount=100, currency="eur")),
    }
    for api, (expected, call) in calls.items():
        assert (found := _error_of(call, APIS[api]["overloaded"])) == expected, (api, found)


def _check_streams(page: Any) -> None:
    for answer in (page.answer, page.answer_in_block):
        with counting(page.model, successes=1, failures=1):
            assert _error_of(partial(_read, answer), _OPENAI["stream_error"]) == "APIError"
            _answers.append(_OPENAI["stream"])
            assert _read(answer) == ["Hello"]
    with counting(page.model, successes=1, ignored=1):
        _answers.extend(2 * [_OPENAI["stream"]])
        assert next(page.answer(_MESSAGES)) == next(page.answer_in_block(_MESSAGES)) == "Hello"

    def read_returned() -> None:
        with page.model.call(page.claude.messages.stream, **_QUESTION) as stream:
            assert stream.get_final_text() == "Hello"

    with warning_of("ResponseContextManager"), counting(page.model, successes=2, failures=1):
        assert _error_of(read_returned, APIS["anthropic"]["stream_error"]) == "APIStatusError"
        assert _error_of(read_returned, APIS["anthropic"]["stream"]) == ""
        page.model.call(page.ai.chat.completions.with_streaming_response.create, **_QUESTION)
    errors = list[Exception]()
    for name in ("stream_error", "invalid"):
        _answers.append(_OPENAI[name])
        try:
            _read(page.read_texts)
        except Exception as error:
            errors.append(error)
    assert list(map(page.is_temporary, errors)) == [True, False], errors


def _read(answer: Callable[[object], Iterator[str]]) -> list[str]:
    return list(answer(_MESSAGES))


def _check_aiohttp(page: Any, url: str) -> None:
    async def fetch() -> None:
        async with page.aiohttp.ClientSession() as session:
            assert await page.fetch(session, url)

    with counting(page.search, successes=1, failures=2):
        asyncio.run(fetch())
        for status, meaning in ((404, "wrong_request"), (503, "failure")):
            assert _error_of(lambda: asyncio.run(fetch()), Answer(status)) == "ClientResponseError"
            assert page.search.status().data["last_meaning"] == meaning


def _check_failed_calls(page: Any) -> None:
    with counting(page.model, failures=2, successes=1), counting(page.second_model, successes=1):
        _answers.extend([_OPENAI["overloaded"], APIS["anthropic"]["ok"]])
        assert page.ask_any(_MESSAGES) == page.ask_any(_MESSAGES) == "Hello"
        assert _error_of(lambda: page.ask_any(_MESSAGES), _OPENAI["invalid"]) == "BadRequestError"
    ask = page.ask_again.retry_with(sleep=lambda _: None)
    with counting(page.model, failures=4, successes=2):
        assert _error_of(lambda: ask(_MESSAGES), _OPENAI["overloaded"]) == ""
        assert _error_of(lambda: ask(_MESSAGES), *3 * [_OPENAI["overloaded"]]) == "InternalServerError"
        assert ask(_MESSAGES) == "Hello"


def _check_rejected_calls(page: Any) -> None:
    page.model.open(expiry=600)
    texts, pauses = page.answer_in_block(_MESSAGES), list[float]()
    assert error_of(page.answer, _MESSAGES) == "Rejected"
    assert _error_of(lambda: next(texts)) == "Rejected"
    assert _error_of(lambda: page.ask_any(_MESSAGES), APIS["anthropic"]["ok"]) == ""
    assert error_of(page.ask_again.retry_with(sleep=pauses.append), _MESSAGES) == "Rejected"
    assert pauses == [2, 2]


def _check_jobs(page: Any) -> None:
    _answers.append(_OPENAI["overloaded"])
    assert page.reply.delay(_MESSAGES).get(timeout=_PATIENCE) == "Hello"
    assert not _answers

    def is_rejected_and_returns() -> bool:
        """On a busy machine, the job can miss the open period."""
        page.model.open(expiry=2)
        # Earlier rejections have used up nothing.
        job = page.reply.apply_async([_MESSAGES], retries=len(page.DELAYS))
        assert job.get(timeout=_PATIENCE / 2) == "Hello"
        return bool(page.model.status().rejected)

    until(is_rejected_and_returns, patience=_PATIENCE)


def _check_delays_of_jobs(page: Any) -> None:
    """`apply` runs a job with its retries in this process, and skips their waits."""

    def run(prepare: Callable[[int], object]) -> tuple[Any, list[float]]:
        """`prepare` gets the number of each try. Returns the job's result and its waits."""
        waits = list[float]()

        def on_retry(reason: Any, **_: object) -> None:
            waits.append(reason.when)
            prepare(len(waits))

        prepare(0)
        page.celery.signals.task_retry.connect(on_retry)
        try:
            return page.reply.apply(kwargs={"messages": _MESSAGES}).result, waits
        finally:
            page.celery.signals.task_retry.disconnect(on_retry)

    def fail(answer: Answer) -> None:
        page.model.reset()
        _answers.append(answer)

    def outage(number: int) -> None:
        """Forty rejections, and then each try of the job is a probe."""
        if number == 0:
            page.model.open(expiry=3600)
        elif number == 1:
            page.model.open(expiry="never")
        elif 40 <= number < 45:
            fail(_OPENAI["overloaded"])
        elif number == 45:
            page.model.reset()

    result, waits = run(outage)
    assert result == "Hello", result
    assert waits[:40] == [300, *(min(number, 30) for number in range(2, 41))], waits
    assert sum(waits[40:]) > 600, waits
    result, waits = run(lambda _: fail(_OPENAI["overloaded"]))
    assert (str(result)[:15], waits) == ("Error code: 503", list(page.DELAYS)), (result, waits)
    result, waits = run(lambda _: fail(_OPENAI["invalid"]))
    assert (str(result)[:15], waits) == ("Error code: 400", []), (result, waits)


def check(owner: ExitStack, folder: Path) -> None:
    url = owner.enter_context(serving(lambda: _answers.popleft() if _answers else _OPENAI["ok"]))
    os.environ.update(OPENAI_BASE_URL=url, ANTHROPIC_BASE_URL=url, AWS_ENDPOINT_URL=url)
    page = load(owner, folder, "sdks")
    page.stripe.api_base, page.stripe.api_key, page.stripe.enable_telemetry = url, "test", False
    _check_sdks(page)
    _check_streams(page)
    _check_aiohttp(page, url)
    _check_failed_calls(page)
    start_worker(owner, folder, page.__name__, processes=1)
    _check_jobs(page)
    _check_delays_of_jobs(page)
    _check_rejected_calls(page)

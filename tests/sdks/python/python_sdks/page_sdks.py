"""Runs the examples of docs/service/sdks.md as one program, and checks what the page says."""

import logging
import os
import re
import sys
from collections import deque
from collections.abc import Callable
from contextlib import ExitStack
from importlib import import_module
from logging.handlers import BufferingHandler
from pathlib import Path
from typing import Any

from conformance.expect import until
from judge.apis import APIS, Answer
from judge.server import serving

from .servers import start_servers, start_worker

_MESSAGES = [{"role": "user", "content": "Hello"}]
_QUESTION = {"model": "model", "max_tokens": 1, "messages": _MESSAGES}
_OPENAI = APIS["openai"]
_PATIENCE = 180
# The next answers of the server. Any further request succeeds, so a retry would hide an error.
_answers = deque[Answer]()


def _error_of(call: Callable[[], object], *answers: Answer) -> str:
    _answers.extend(answers)
    try:
        call()
    except Exception as error:
        return type(error).__name__
    return ""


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
    logging.getLogger("brama").addHandler(log := BufferingHandler(1000))
    before = page.model.status()
    _answers.extend(2 * [_OPENAI["stream"]])
    assert list(page.answer(_MESSAGES)) == [next(page.answer(_MESSAGES))] == ["Hello"]
    assert _error_of(lambda: list(page.answer(_MESSAGES)), _OPENAI["stream_error"]) == "APIError"
    after = page.model.status()
    for total in ("successes", "failures", "ignored"):
        assert getattr(after, total) == getattr(before, total) + 1, (before, after)

    for _ in range(2):
        _answers.append(_OPENAI["stream"])
        page.model.call(page.ai.chat.completions.create, **_QUESTION, stream=True).close()
        page.model.call(page.claude.messages.stream, **_QUESTION)
        page.model.call(page.ai.chat.completions.create, **_QUESTION)
    warned = re.findall(r"end of a returned (\w+)", " ".join(record.getMessage() for record in log.buffer))
    assert warned == ["Stream", "MessageStreamManager"], warned


def _check_jobs(page: Any) -> None:
    _answers.append(_OPENAI["overloaded"])
    assert page.reply.delay(_MESSAGES).get(timeout=_PATIENCE) == "Hello"
    assert not _answers

    def is_rejected_and_returns() -> bool:
        """On a busy machine, the job can miss the open period."""
        page.model.open(expiry=2)
        assert page.reply.delay(_MESSAGES).get(timeout=_PATIENCE / 2) == "Hello"
        return bool(page.model.status().rejected)

    until(is_rejected_and_returns, patience=_PATIENCE)
    page.model.open(expiry=600)
    texts = page.answer(_MESSAGES)
    assert _error_of(lambda: next(texts)) == "Rejected"


def main() -> None:
    examples = re.findall(r"```python\n(.*?)```", Path("docs/service/sdks.md").read_text("utf-8"), re.DOTALL)
    with ExitStack() as owner:
        folder = start_servers(owner).folder
        url = owner.enter_context(serving(lambda: _answers.popleft() if _answers else _OPENAI["ok"]))
        os.environ.update(OPENAI_BASE_URL=url, ANTHROPIC_BASE_URL=url, AWS_ENDPOINT_URL=url)
        (folder / "examples.py").write_text("\n".join(examples))
        sys.path.insert(0, str(folder))
        page: Any = import_module("examples")
        page.stripe.api_base, page.stripe.api_key, page.stripe.enable_telemetry = url, "test", False
        owner.enter_context(page.client)
        page.model.register()
        _check_sdks(page)
        _check_streams(page)
        start_worker(owner, folder, "examples", processes=1)
        _check_jobs(page)
    print(f"the {len(examples)} examples of docs/service/sdks.md work")


if __name__ == "__main__":
    main()

"""botocore and openai against a server. The end of a request's path or text chooses the answer."""

import asyncio
import json
import threading
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

import botocore.session
import openai
import pytest

import brama
from brama import Client, Policy
from support import README_EXAMPLES, reason_of, totals


class Service(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        code = self.path.rpartition("/")[2]
        self.answer(404, f"<Error><Code>{code}</Code><Message>PRIVATE</Message></Error>")

    def do_POST(self) -> None:
        wish = json.loads(self.rfile.read(int(self.headers["Content-Length"])))["messages"][0]["content"]
        error = json.dumps({"error": {"message": "PRIVATE"}})
        if wish.isdigit():
            self.answer(int(wish), error)
            return
        self.answer(200, f"data: {json.dumps({'choices': [{'delta': {'content': 'Hello'}}]})}\n\n")
        with suppress(OSError):
            if wish == "hang":
                self.rfile.read()  # Until the caller leaves.
            self.wfile.write(f"data: {error if wish == 'event' else '[DONE]'}\n\n".encode())

    def answer(self, status: int, body: str) -> None:
        self.send_response_only(status)
        self.end_headers()
        self.wfile.write(body.encode())


@pytest.fixture(scope="module")
def service() -> Iterator[str]:
    with ThreadingHTTPServer(("127.0.0.1", 0), Service) as server:
        threading.Thread(target=server.serve_forever, args=[0.01]).start()
        yield f"http://127.0.0.1:{server.server_port}"
        server.shutdown()


def test_a_rule_for_missing_keys_of_s3_matches(client: Client, service: str) -> None:
    keys = {"aws_access_key_id": "test", "aws_secret_access_key": "test"}
    s3 = botocore.session.Session().create_client("s3", "eu-west-1", endpoint_url=service, **keys)
    client.circuit("s3", Policy(classes={"NoSuchKey": "ignored", "404": 1})).register()
    with closing(s3), Client(acquire_timeout=40, unreachable_after=60) as other:
        circuit = other.circuit("s3")  # Only its view has the rules.
        for key in 20 * ["NoSuchKey"] + ["NoSuchBucket"]:
            with pytest.raises(s3.exceptions.from_code(key)):
                circuit.call(s3.get_object, Bucket="bkt", Key=key)
        assert totals(circuit) == (0, 1, 20, 0)
        assert reason_of(circuit) == "NoSuchBucket: HTTP status 404"


@pytest.fixture
def recipe(brama_client: Client, service: str, monkeypatch: pytest.MonkeyPatch) -> Iterator[dict[str, Any]]:
    """The names that the README's example defines."""
    monkeypatch.setenv("OPENAI_BASE_URL", service)
    monkeypatch.setenv("OPENAI_API_KEY", "test")
    names: dict[str, Any] = {"brama": brama, "client": brama_client}
    exec(next(example for example in README_EXAMPLES if "import openai" in example), names)
    with names["ai"] as ai:
        ai.max_retries = 0
        yield names


@pytest.mark.parametrize(
    ("wish", "reason"),
    [("529", "InternalServerError: HTTP status 529"), ("event", "APIError"), ("hang", "APITimeoutError")],
)
def test_a_failing_model_opens_the_circuit(
    recipe: dict[str, Any], wish: str, reason: str, capsys: pytest.CaptureFixture[str]
) -> None:
    if wish == "hang":
        recipe["ai"].timeout = 0.1
    for _ in range(5):
        with pytest.raises(openai.APIError):
            recipe["show_answer"](wish)
    recipe["show_answer"](wish)
    assert capsys.readouterr().out.endswith("The model is not available.\n")
    found = str(reason_of(recipe["model"]))
    assert (found.startswith(reason), "PRIVATE" in found) == (True, False)


def test_bad_requests_to_a_model_open_nothing(
    recipe: dict[str, Any], capsys: pytest.CaptureFixture[str]
) -> None:
    for _ in range(8):
        with pytest.raises(openai.BadRequestError):
            recipe["show_answer"]("400")
    recipe["show_answer"]("a question")
    assert next(recipe["model"].call(recipe["read_answer"], "hang")) == "Hello"
    assert (capsys.readouterr().out, totals(recipe["model"])) == ("Hello", (2, 8, 0, 0))


@pytest.mark.parametrize("is_async", [False, True])
def test_a_returned_stream_counts_at_its_end(
    brama_client: Client, service: str, is_async: bool, caplog: pytest.LogCaptureFixture
) -> None:
    circuit = brama_client.circuit("model")
    options = {"base_url": service, "api_key": "test", "max_retries": 0}

    def question(wish: str) -> dict[str, Any]:
        return {"model": "model", "messages": [{"role": "user", "content": wish}], "stream": True}

    def read(wish: str) -> object:
        with (
            openai.OpenAI(**options) as ai,
            circuit.call(ai.chat.completions.create, **question(wish)) as chunks,
        ):
            assert isinstance(chunks, openai.Stream)
            return next(chunks) if wish == "hang" else list(chunks)

    async def read_async(wish: str) -> object:
        async with (
            openai.AsyncOpenAI(**options) as ai,
            await circuit.call_async(ai.chat.completions.create, **question(wish)) as chunks,
        ):
            return await anext(chunks) if wish == "hang" else [chunk async for chunk in chunks]

    def ask(wish: str) -> object:
        return asyncio.run(read_async(wish)) if is_async else read(wish)

    with pytest.raises(openai.APIError):
        ask("event")
    assert totals(circuit) == (0, 1, 0, 0)
    assert ask("a question")
    assert ask("hang")
    assert (totals(circuit), "cannot see" in caplog.text) == ((2, 1, 0, 0), False)


def test_an_error_event_counts_in_the_block_of_a_context_manager(recipe: dict[str, Any]) -> None:
    @contextmanager
    def session() -> Iterator[None]:
        yield

    connect = recipe["model"](session)
    with pytest.raises(openai.APIError), connect():
        list(recipe["read_answer"]("event"))
    with pytest.raises(openai.BadRequestError), connect():
        list(recipe["read_answer"]("400"))
    assert totals(recipe["model"]) == (0, 1, 1, 0)


def test_a_wrapper_does_not_carry_the_body(recipe: dict[str, Any], brama_client: Client) -> None:
    def ask() -> None:
        try:
            list(recipe["read_answer"]("500"))
        except openai.APIError as error:
            raise RuntimeError(f"no answer: {error}") from error

    circuit = brama_client.circuit("pay", Policy(max_attempts=1))
    with pytest.raises(RuntimeError, match="PRIVATE"):
        circuit.call(ask)
    assert reason_of(circuit) == "RuntimeError: HTTP status 500, InternalServerError"
